import t from 'tap'
import { includedNodeWarning, NODE_LTS } from '../../../scripts/packaging/node-binary.ts'
import { sqliteDriverProblem } from '../../src/lib/os/sqlite-cleanup-hooks.ts'

t.test('a package warns of a Node.js that is past its end of life or unsupported', async t => {
  const warning = (version: string, day: string) => includedNodeWarning(version, new Date(day))
  t.equal(warning('20.20.2', '2026-04-30'), null)
  t.equal(
    warning('20.20.2', '2026-05-01'),
    'the package includes Node.js 20.20.2, which has had no security fixes since its end of life on 2026-04-30. ' +
      `Build with Node.js ${NODE_LTS}, or use --system-node`,
  )
  for (const version of ['22.12.0', '24.22.0', '26.10.0']) {
    t.equal(warning(version, '2026-12-28'), null, version)
  }
  t.match(warning('25.8.2', '2026-12-28'), /end of life on 2026-06-01/)
  t.match(warning('99.0.0', '2026-12-28'), /does not support/)
  t.match(warning(`${NODE_LTS}.0.0`, '2099-01-01'), /Update raft-nginx and Node\.js/)
})

t.test('only a driver with cleanup hooks on an affected Node.js is reported', async t => {
  const withHooks = () => Buffer.from('\0_ZN4node28RemoveEnvironmentCleanupHookEPN2v87Isolate\0')
  const withoutHooks = () => Buffer.from('\0_ZN4node25AddEnvironmentCleanupHookEPN2v87Isolate\0')
  for (const version of ['24.18.1', '24.19.0', '24.21.0']) {
    t.match(sqliteDriverProblem(version, withHooks), /Update Node\.js to 24\.22 or later/, version)
    t.equal(sqliteDriverProblem(version, withoutHooks), null, version)
  }
  t.match(sqliteDriverProblem('26.3.1', withHooks), /Update Node\.js to 26\.4 or later/)
  for (const version of ['20.20.2', '22.24.0', '24.22.0', '26.4.0']) {
    t.equal(sqliteDriverProblem(version, withHooks), null, version)
  }
  t.equal(sqliteDriverProblem('24.19.0'), null, 'the driver of this checkout has no hooks')
})
