# Rails under Puma. Files in public/ come first, also cached pages. "site set --maintenance" replaces a maintenance.html.
# Run with: Rails 7.2 and Puma 6.
sites:
  rails-puma.example:
    directory: /srv/rails-puma/current/public
    to: [unix:/srv/rails-puma/shared/puma.sock]
    extensions: [html]
    paths:
      - suffixes: [.css, .gif, .ico, .jpeg, .jpg, .png]
        headers: &forever {Cache-Control: max-age=315360000}
      - {path: /javascripts, suffixes: [.js], headers: *forever}
