# A single-page application with the history mode of Vue Router. Builds of React or Angular need the same.
# Run with: Vue 3, Vue Router 4 and Vite 7, in Chromium.
sites:
  vue-spa.example:
    directory: /var/www/vue-spa/dist
    fallback: /index.html
