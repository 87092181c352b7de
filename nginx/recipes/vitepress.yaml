# A VitePress build with cleanUrls.
# Run with: VitePress 1.6, in Chromium.
sites:
  vitepress.example:
    directory: /var/www/vitepress/dist
    extensions: [html]
    errorPages: { 404: /404.html }
    headers:
      Cache-Control: no-cache
      Referrer-Policy: strict-origin-when-cross-origin
      X-Content-Type-Options: nosniff
      X-Frame-Options: SAMEORIGIN
    paths:
      - { path: /assets, cacheControl: "public, max-age=31536000, immutable" }
