# Ghost. The last three paths lead to the ActivityPub service of its makers: remove them if you do not use it.
# Not run.
pools:
  ghost-activitypub: ["ap.ghost.org:443"]
x-activitypub: &activitypub
  pool: ghost-activitypub
  protocol: https
  serverTls: { name: ap.ghost.org }
  forwardedFor: append
sites:
  ghost.example:
    to: [127.0.0.1:2368]
    bodySize: 1g
    forwardedFor: replace
    headers: { X-Content-Type-Options: nosniff }
    paths:
      - { path: /.ghost/activitypub, <<: *activitypub }
      - { path: /.well-known/webfinger, <<: *activitypub }
      - { path: /.well-known/nodeinfo, <<: *activitypub }
