# Lemmy, in front of the nginx of its Compose file.
# Not run.
# Lacks: routing by method and by the `Accept` header, so keep the nginx of Lemmy's Compose file behind the site.
sites:
  lemmy.example:
    to: [127.0.0.1:8536]
    bodySize: 20m
    forwardedFor: replace
    cache: true
    credentialHeaders: [Cookie]
    headers:
      Referrer-Policy: same-origin
      X-Content-Type-Options: nosniff
      X-Frame-Options: DENY
      X-XSS-Protection: 1; mode=block
