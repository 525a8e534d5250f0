apiVersion: 1
datasources:
  - name: Prometheus
    uid: flotilla-prometheus
    type: prometheus
    access: proxy
    url: http://127.0.0.1:9090
    isDefault: true
    jsonData:
      # The scrape_interval of prometheus.yml: the windows of rates follow from it.
      timeInterval: 5s
