# Odoo with workers, and with "proxy_mode = True". Its WebSockets have a port of their own.
# Not run.
sites:
  odoo.example:
    to: [127.0.0.1:8069]
    check: /web/health
    cookieFlags: { session_id: [secure, samesite=lax] }
    headers: { Strict-Transport-Security: max-age=31536000; includeSubDomains }
    paths:
      - { path: /websocket, to: [127.0.0.1:8072] }
