import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import t from 'tap'
import { EXIT } from '../../../src/cli/command-error.ts'
import { sendApplication } from '../../../src/cluster/join/commands.ts'

t.test('join says what to do after a lost response', async t => {
  const server = createServer(request => request.socket.destroy()).listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.teardown(() => void server.close())
  const contact = {
    member: `127.0.0.1:${(server.address() as AddressInfo).port}`,
    token: { id: Buffer.alloc(32), secret: Buffer.alloc(16) },
    timeoutMs: 200,
  }
  const application = { names: ['gw2'], raftBind: '127.0.0.2:8186', voter: true, publicKey: '' }

  await t.rejects(sendApplication(contact, { ...application, step: 'check' }), {
    exitCode: EXIT.unsettled,
    message: /Nothing was changed\./,
  })
  await t.rejects(sendApplication(contact, { ...application, step: 'join' }), {
    exitCode: EXIT.unsettled,
    message: /\nThe cluster may have added this host\. Run this command again/,
  })
})
