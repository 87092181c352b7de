import { spawn } from 'node:child_process'
import { once } from 'node:events'
import t from 'tap'
import { MACHINE_MARK } from '../../../src/lib/os/process-sockets.ts'
import { OWN_USER_TCP } from '../../../src/store/peers/connector.ts'

const skip = (process.platform !== 'linux' || process.geteuid?.() !== 0) && 'needs root on Linux'

for (const [who, options, outcome] of [
  ['the same user', {}, /^hello$/],
  ['another login', { uid: 65534, gid: 65534 }, /another user of this host/],
  ['a state machine', { env: { ...process.env, [MACHINE_MARK]: '1' } }, /a deployed state machine/],
] as const) {
  t.test(`without credentials, ${who} connects to the Raft port`, { skip }, async t => {
    const seen = await new Promise(resolve => {
      const { server } = OWN_USER_TCP.createListener(
        {
          onConnection: ({ socket }) => socket.on('data', bytes => resolve(`${bytes}`)),
          onRejected: (_address, reason) => resolve(reason),
        },
        { after: () => () => {}, handshakeMs: 1_000, unauthenticatedMax: 1 },
      )
      void once(server.listen(0, '127.0.0.1'), 'listening').then(() => {
        const script = `exec 3<>/dev/tcp/127.0.0.1/${server.address().port}; printf hello >&3; read`
        const child = spawn('bash', ['-c', script], { ...options, cwd: '/' })
        t.teardown(() => {
          child.kill()
          server.close()
        })
      })
    })
    t.match(seen, outcome)
  })
}
