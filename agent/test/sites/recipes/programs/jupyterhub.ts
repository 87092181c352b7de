/** A login at JupyterHub, its OAuth flow to the user's server, and a kernel over WebSocket. */
import type { Test } from 'tap'
import { freePort } from '../../../../../njs/test/gateway/mock-cluster.ts'
import { type Deployment, found } from '../deployment.ts'

const TOKEN = 'a-token-for-the-test'

const CLIENT = `
import json, sys, websocket

socket = websocket.create_connection(sys.argv[1], header=["Authorization: token ${TOKEN}"], timeout=120)
header = {"msg_id": "1", "msg_type": "execute_request", "session": "s", "username": "", "version": "5.3"}
content = {"code": "6 * 7", "silent": False}
socket.send(json.dumps({"header": header, "parent_header": {}, "metadata": {}, "content": content, "channel": "shell"}))
while (message := json.loads(socket.recv()))["msg_type"] != "execute_result":
    pass
print(message["content"]["data"]["text/plain"])
`

export async function testJupyterHub(t: Test, app: Deployment): Promise<void> {
  const port = await freePort()
  app.write(
    'jupyterhub_config.py',
    `c.JupyterHub.bind_url = "http://127.0.0.1:${port}"
c.JupyterHub.hub_bind_url = "http://127.0.0.1:${await freePort()}"
c.ConfigurableHTTPProxy.api_url = "http://127.0.0.1:${await freePort()}"
c.JupyterHub.authenticator_class = "dummy"
c.JupyterHub.spawner_class = "simple"
c.JupyterHub.api_tokens = {"${TOKEN}": "ann"}
c.Authenticator.allow_all = True
c.Spawner.http_timeout = 120
`,
  )
  await app.serve(port, 'exec jupyterhub')
  await app.apply([[':8000', `:${port}`]])

  const _xsrf = found((await app.fetch('/hub/login')).body, /name="_xsrf" value="([^"]+)"/)
  await app.post('/hub/login', { _xsrf, username: 'ann', password: 'any' })
  const token = `-H 'Authorization: token ${TOKEN}'`
  const events = await app.fetch('/hub/api/users/ann/server/progress', token)
  t.match(events.body, /"ready": true/, 'the event stream reports the start')
  await app.fetch('/user/ann/files/any', '-L')
  t.match(await app.run('cat .cookies'), /\tTRUE\t\d+\tjupyterhub-user-ann\t/, 'a secure cookie')

  const kernel = JSON.parse((await app.fetch('/user/ann/api/kernels', `${token} -d {}`)).body)
  app.write('client.py', CLIENT)
  const channels = `wss://${app.host}/user/ann/api/kernels/${kernel.id}/channels`
  t.equal(await app.run(`python3 client.py ${channels}`), '42\n')
}
