# Rails under Puma. Files in public/ come first, also cached pages. "site set --maintenance" replaces a maintenance.html.
# Run with: Rails 7.2 and Puma 6.
sites:
  rails-puma.example:
    directory: /srv/rails-puma/current/public
    to: [unix:/srv/rails-puma/shared/puma.sock]
    followLinks: true
    extensions: [html]
    paths:
      - { pattern: "^/rails/", to: [unix:/srv/rails-puma/shared/puma.sock] } # Active Storage, whose URLs end like files
      - suffixes: [.css, .gif, .ico, .jpeg, .jpg, .png]
        directory: /srv/rails-puma/current/public
        cacheControl: max-age=315360000
      - { path: /javascripts, suffixes: [.js], cacheControl: max-age=315360000 }
