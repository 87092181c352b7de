# BookStack with php-fpm. Set APP_URL to the site's URL.
# Not run.
sites:
  bookstack.example:
    directory: /var/www/bookstack/public
    php: [unix:/run/php/php-fpm.sock]
    followLinks: true
    bufferResponses: true
    scripts: [/index.php]
