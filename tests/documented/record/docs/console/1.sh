tenured dev
