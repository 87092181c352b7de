# Headscale. Set server_url to the site's URL, and leave its TLS settings empty. STUN does not pass a gateway.
# Not run.
sites:
  headscale.example:
    to: [127.0.0.1:8080]
    check: /health
    keepHttp: true # clients look for captive portals by HTTP; the rule below redirects all else
    upgrades: [tailscale-control-protocol, derp]
    requestHeadersFrom: { True-Client-IP: client-address }
    paths:
      - { path: /generate_204, exact: true, respond: { status: 204 } }
rules:
  redirect:
    "http://headscale.example~^/(?!generate_204$)(.*)": https://headscale.example/$1
