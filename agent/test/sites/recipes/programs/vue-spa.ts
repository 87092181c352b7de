/** A build of Vue with routes in the path, and with a module that is loaded later. */
import type { Test } from 'tap'
import type { Deployment } from '../deployment.ts'
import { build, openBrowser } from '../frontend.ts'

const SOURCES = {
  'index.html': '<!doctype html><div id="app"></div><script type="module" src="/main.js"></script>',
  'style.css': 'h1 { color: rgb(1, 2, 3) }',
  'main.js': `import { createApp, h } from 'vue'
    import { createRouter, createWebHistory, RouterLink, RouterView } from 'vue-router'
    import './style.css'
    const routes = [
      { path: '/', component: { render: () => h(RouterLink, { to: '/orders/7.1' }, () => 'Last order') } },
      { path: '/orders/:id', component: () => import('./order.js'), props: true },
    ]
    createApp(RouterView).use(createRouter({ history: createWebHistory(), routes })).mount('#app')`,
  'order.js': `import { h } from 'vue'
    export default { props: ['id'], render() { return h('h1', 'Order ' + this.id) } }`,
  // Chromium runs a module only if it has the type of JavaScript.
  'vite.config.mjs': `export default { build: { rollupOptions: { output: { chunkFileNames: 'assets/[name].mjs' } } } }`,
}

export async function testVueSpa(t: Test, app: Deployment): Promise<void> {
  for (const [name, text] of Object.entries(SOURCES)) app.write(name, text)
  await build(app, 'vite', 'build')
  await app.apply()

  const tab = await openBrowser(t, app)
  await tab.page.goto(app.url)
  await tab.link('Last order').click()
  await tab.sees('Order 7.1')
  const reloaded = await tab.page.reload()
  t.strictSame([reloaded?.status(), tab.page.url()], [200, `${app.url}/orders/7.1`])
  await tab.sees('Order 7.1')
  const color = await tab.page.evaluate('getComputedStyle(document.querySelector("h1")).color')
  t.equal(color, 'rgb(1, 2, 3)', 'the style sheet applies')
  t.strictSame(tab.faults, [])
}
