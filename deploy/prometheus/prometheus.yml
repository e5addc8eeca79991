# Scrapes the three nodes of docker-compose.yml from their host. For other nodes, or from
# a container, change the targets.
global:
  scrape_interval: 5s
  evaluation_interval: 5s
rule_files: [rules.yml]
scrape_configs:
  - job_name: writ
    static_configs:
      - targets: [127.0.0.1:7401, 127.0.0.1:7411, 127.0.0.1:7421]
