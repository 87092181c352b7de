# Home Assistant. In its section "http", set use_x_forwarded_for, and list the gateways under trusted_proxies.
# Not run.
sites:
  home-assistant.example:
    to: [127.0.0.1:8123]
    rewriteLocation: { "http://": "https://" }
    headers: { Strict-Transport-Security: max-age=31536000; includeSubDomains }
