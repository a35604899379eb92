tenure jobs run report --due 2026-12-28T01:30:00Z
