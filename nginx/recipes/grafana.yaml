# Grafana, with the WebSockets of Grafana Live. Set server.domain and server.root_url to match the site.
# Not run.
sites:
  grafana.example:
    to: [127.0.0.1:3000]
    check: /api/health
