# Headscale. Set server_url to the site's URL, and leave its TLS settings empty. STUN does not pass a gateway.
# Not run.
sites:
  headscale.example:
    to: [127.0.0.1:8080]
    check: /health
    upgrades: [tailscale-control-protocol, derp]
    requestHeadersFrom: {True-Client-IP: client-address}
    paths:
      - {path: /generate_204, exact: true, respond: {status: 204}}
