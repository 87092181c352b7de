# Self-hosted Sentry, in place of the nginx of its Compose file. Events go to Relay, all else to the web service.
# Not run.
pools:
  sentry-relay: [127.0.0.1:3000]
sites:
  sentry.example:
    to: [127.0.0.1:9000]
    forwardedFor: replace
    requestHeadersFrom: { X-Request-Id: request-id }
    paths:
      - { path: /api/store, pool: sentry-relay }
      - { path: /api/0/relays, pool: sentry-relay }
      - { path: /api, pattern: "^/api/[1-9][0-9]*/", pool: sentry-relay }
      - { path: /js-sdk, directory: /var/www/js-sdk, headers: { Access-Control-Allow-Origin: "*" } }
      - { path: /_assets, rewrite: /_static/dist/sentry/$1 }
      - { path: /_static, headers: { Content-Disposition: "" } }
