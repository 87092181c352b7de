# Discourse, in place of the nginx in its container. It authorizes downloads, and the gateway sends them.
# Not run.
pools:
  discourse: { servers: [127.0.0.1:3000], check: /srv/status }
x-year: &year
  cacheControl: public, max-age=31536000, immutable
x-shared: &shared
  <<: *year
  headers: { Access-Control-Allow-Origin: "*" }
x-sendfile: &sendfile
  pool: discourse
  requestHeaders:
    { X-Sendfile-Type: X-Accel-Redirect, X-Accel-Mapping: /var/www/discourse/public/=/downloads/ }
sites:
  discourse.example:
    directory: /var/www/discourse/public
    pool: discourse
    followLinks: true
    bodySize: 10m
    requestHeaders: { X-Sendfile-Type: "", X-Accel-Mapping: "", Client-Ip: "" }
    requestHeadersFrom: { X-Request-Start: request-start }
    paths:
      - { path: /backups, internal: true }
      - { path: /downloads, internal: true, directory: /var/www/discourse/public }
      - { path: /admin/backups, <<: *sendfile }
      - { path: /favicon.ico, exact: true, respond: { status: 204 } }
      - { path: /assets, precompressed: true, <<: *year }
      - { path: /plugins, <<: *shared }
      - { path: /images/emoji, <<: *shared }
      - { path: /javascripts, <<: *shared, cacheControl: "public, max-age=86400, immutable" }
      - { pattern: "^/(secure-media-uploads|secure-uploads|uploads/short-url)/", pool: discourse }
      - pattern: '^/(assets|fonts|plugins|uploads)/.*\.(eot|ico|otf|ttf|woff2?)$'
        ignoreCase: true
        <<: *shared
      - path: /uploads
        pattern: '/_?optimized/|/stylesheet-cache/|\.(avif|bmp|gif|jpe?g|png|tiff?|webp)$'
        ignoreCase: true
        directory: /var/www/discourse/public/uploads
        <<: *shared
      - { pattern: "^/uploads/", <<: [*sendfile, *year] }
      - pattern: "^/(extra-locales/|favicon/proxied|highlight-js|letter_avatar|service-worker|stylesheets|svg-sprite/|theme-javascripts|user_avatar)"
        pool: discourse
        cache: 7d
        cacheShared: true
        headers: { Set-Cookie: "", X-Discourse-Username: "", X-Runtime: "" }
