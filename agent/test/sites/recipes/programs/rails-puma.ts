/** A Rails application in one file, under Puma, with a cached page. */
import type { Test } from 'tap'
import { type Deployment, found } from '../deployment.ts'

const APPLICATION = `require "action_controller/railtie"

class Shop < Rails::Application
  config.load_defaults 7.2
  config.eager_load = false
  config.secret_key_base = "a" * 64
  config.force_ssl = true
  config.public_file_server.enabled = false
  config.logger = Logger.new($stdout)
end
Shop.initialize!

class OrdersController < ActionController::Base
  def new = render(plain: form_authenticity_token)
  def create = redirect_to("/orders/#{params[:item]}")
  def show = render(json: { id: params[:id], url: request.original_url })
end
Shop.routes.draw { resources :orders }

run Shop
`

export async function testRailsPuma(t: Test, app: Deployment): Promise<void> {
  await app.run('mkdir -p current/public/assets shared')
  app.write('current/config.ru', APPLICATION)
  app.write('current/public/orders.html', 'cached list')
  app.write('current/public/assets/app.css', 'p {}')
  const socket = app.path('shared/puma.sock')
  await app.serve(socket, `cd current; exec puma -e production -b unix://${socket}`)
  await app.apply()

  t.equal((await app.fetch('/orders')).body, 'cached list', 'a cached page comes first')
  const authenticity_token = found((await app.fetch('/orders/new')).body, /^([\w-]{86})$/)
  const created = await app.post('/orders', { authenticity_token, item: 'tea' })
  t.equal(created.status, 200, 'a POST to that path reaches Rails, and passes the check of Origin')
  t.strictSame(JSON.parse(created.body), { id: 'tea', url: `${app.url}/orders/tea` })
  t.hasStrict(await app.fetch('/assets/app.css'), {
    body: 'p {}',
    headers: { 'cache-control': 'max-age=315360000' },
  })
}
