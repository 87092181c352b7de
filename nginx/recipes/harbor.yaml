# Harbor, in place of its own nginx, with internal TLS off.
# Not run.
pools:
  harbor-core: [127.0.0.1:8081]
x-core: &core
  pool: harbor-core
  cookieFlags: { "*": [secure] }
sites:
  harbor.example:
    to: [127.0.0.1:8080] # the portal
    bodySize: "0"
    bufferRequests: false
    cookieFlags: { "*": [secure, httponly] }
    headers:
      Strict-Transport-Security: max-age=31536000; includeSubdomains; preload
      X-Frame-Options: DENY
      Content-Security-Policy: frame-ancestors 'none'
    paths:
      - { path: /api, <<: *core }
      - { path: /c, <<: *core }
      - { path: /service, <<: *core }
      - { path: /v2, <<: *core }
      - { path: /service/notifications, respond: { status: 404 } }
      - { path: /v1, respond: { status: 404 } }
