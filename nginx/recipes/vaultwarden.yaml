# Vaultwarden. Set DOMAIN to the site's URL.
# Not run.
sites:
  vaultwarden.example:
    to: [127.0.0.1:8000]
    check: /alive
    bodySize: 525m
    logQuery: false # its WebSocket has the access token in the query
