# Mastodon. Install it below /srv, or add its folder to the setting sites.roots.
# Not run.
sites:
  mastodon.example:
    directory: /srv/mastodon/live/public
    to: [127.0.0.1:3000]
    followLinks: true
    check: /health
    bodySize: 99m
    cache: true
    bufferResponses: true
    requestHeaders: { Proxy: "" }
    headers: { Strict-Transport-Security: max-age=63072000; includeSubDomains }
    errorPages:
      404: /500.html
      500: /500.html
      501: /500.html
      502: /500.html
      503: /500.html
      504: /500.html
    paths:
      - path: /api/v1/streaming
        to: [127.0.0.1:4000]
        balance: least-conn
        cache: false
        bufferResponses: false
      - { path: /sw.js, exact: true, cacheControl: "public, max-age=604800, must-revalidate" }
      - pattern: "^/(assets|avatars|emoji|headers|ocr|packs|sounds)/"
        cacheControl: "public, max-age=2419200, must-revalidate"
      - path: /system # uploads
        directory: /srv/mastodon/live/public/system
        cacheControl: public, max-age=2419200, immutable
        headers:
          X-Content-Type-Options: nosniff
          Content-Security-Policy: default-src 'none'; form-action 'none'
