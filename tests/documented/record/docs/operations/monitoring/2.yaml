rule_files: [alerts.yaml]
scrape_configs:
  - job_name: tenure
    static_configs:
      - targets: [tenure-1:7402, tenure-2:7402, tenure-3:7402]
