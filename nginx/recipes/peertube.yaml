# PeerTube. The gateway serves public videos and the client's files; private videos go to PeerTube.
# Not run.
pools:
  peertube: [127.0.0.1:9000]
x-videos: &videos
  pool: peertube
  cors:
    origins: "*"
    methods: [GET]
    headers: [Range, Cache-Control, Content-Type, If-Modified-Since, X-Requested-With]
    maxAge: 20d
x-private: &private
  pool: peertube
  cors: { origins: [] }
x-large: &large
  bodySize: 12g
  headers: { X-File-Maximum-Size: 8G }
sites:
  peertube.example:
    pool: peertube
    followLinks: true
    bodySize: 100k
    paths:
      - pattern: "^/api/v1/(videos/upload|videos/[^/]+/source/replace|users/[^/]+/imports/import)-resumable$"
        bodySize: "0"
        bufferRequests: false
      - pattern: "^/api/v1/videos/(upload|[^/]+/studio/edit)$"
        methods: [POST, HEAD]
        <<: *large
      - { pattern: "^/api/v1/runners/jobs/[^/]+/(success|update)$", <<: *large }
      - pattern: "^/api/v1/(users/me|video-channels|video-playlists|videos)"
        bodySize: 6m
        headers: { X-File-Maximum-Size: 4M }
      - { path: /client/assets/images, pool: peertube } # it knows which of them the administrator has replaced
      - path: /client
        pattern: '^/client/(?!assets/images/).*\.(css|eot|js|otf|png|svg|ttf|woff2?)$'
        directory: /var/www/peertube/peertube-latest/client/dist
        cacheControl: "public, max-age=31536000, immutable"
      - { path: /static/web-videos, directory: /var/www/peertube/storage/web-videos, <<: *videos }
      - { path: /static/web-videos/private, <<: *private }
      - { path: /static/webseed, directory: /var/www/peertube/storage/web-videos, <<: *videos }
      - { path: /static/webseed/private, <<: *private }
      - path: /static/streaming-playlists
        directory: /var/www/peertube/storage/streaming-playlists
        <<: *videos
      - { path: /static/streaming-playlists/hls/private, <<: *private }
      - { path: /static/redundancy, directory: /var/www/peertube/storage/redundancy, <<: *videos }
