import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import t from 'tap'
import { parseCommandLine, readMemberFile } from '../../../src/nginx/render/command-line.ts'
import { installDropIn, installPrefix } from '../../../src/nginx/render/install.ts'

const FILES = new Map([
  ['nginx.conf', 'new main'],
  ['conf.d/x.conf', 'new x'],
])
const passes = () => ({ ok: true, text: '' })
const fails = () => ({ ok: false, text: 'refused' })
const read = (folder: string, name: string) => readFileSync(path.join(folder, name), 'utf8')

t.test('files for a prefix are tested as a copy before they are installed', async t => {
  const folder = t.testdir({ 'nginx.conf': 'old main' })
  const verdict = installPrefix(
    folder,
    FILES,
    file => {
      t.equal(readFileSync(file, 'utf8'), 'new main')
      t.equal(read(path.dirname(file), 'conf.d/x.conf'), 'new x')
      t.equal(read(folder, 'nginx.conf'), 'old main', 'the old file is in place during the test')
      return passes()
    },
    false,
  )
  t.equal(verdict.ok, true)
  t.equal(read(folder, 'nginx.conf'), 'new main')
  t.equal(read(folder, 'conf.d/x.conf'), 'new x')
  t.strictSame(readdirSync(folder).sort(), ['cache', 'conf.d', 'logs', 'nginx.conf', 'run', 'tmp'])
})

t.test('the tested copy can include the operator’s files by relative names', async t => {
  const folder = t.testdir({ 'nginx.conf': 'old main', own: { 'a.conf': 'mine' } })
  const verdict = installPrefix(
    folder,
    FILES,
    file => {
      t.equal(read(path.dirname(file), 'own/a.conf'), 'mine')
      t.equal(read(path.dirname(file), 'nginx.conf'), 'new main')
      return passes()
    },
    false,
  )
  t.equal(verdict.ok, true)
  t.equal(read(folder, 'own/a.conf'), 'mine')
})

t.test('a prefix keeps its old files if the test fails or throws, and with --check', async t => {
  const folder = t.testdir({ 'nginx.conf': 'old main' })
  t.strictSame(installPrefix(folder, FILES, fails, false), fails())
  t.strictSame(installPrefix(folder, FILES, passes, true), passes())
  const throws = () => {
    throw new Error('no nginx')
  }
  t.throws(() => installPrefix(folder, FILES, throws, false), /no nginx/)
  t.equal(read(folder, 'nginx.conf'), 'old main')
  t.strictSame(readdirSync(folder).sort(), ['cache', 'logs', 'nginx.conf', 'run', 'tmp'])
})

t.test(
  'after a failed test of a drop-in the old files are back and the new ones removed',
  async t => {
    for (const [test, checkOnly] of [
      [fails, false],
      [passes, true],
    ] as const) {
      const folder = t.testdir({ 'nginx.conf': 'old main' })
      installDropIn(folder, FILES, test, checkOnly)
      t.equal(read(folder, 'nginx.conf'), 'old main')
      t.notOk(existsSync(path.join(folder, 'conf.d/x.conf')))
      t.strictSame(readdirSync(folder).sort(), ['conf.d', 'nginx.conf'])
    }
    const folder = t.testdir({ 'nginx.conf': 'old main' })
    t.equal(installDropIn(folder, FILES, passes, false).ok, true)
    t.equal(read(folder, 'nginx.conf'), 'new main')
  },
)

t.test('members are read from a list and from the agent’s configuration', async t => {
  const folder = t.testdir()
  mkdirSync(folder, { recursive: true })
  const file = path.join(folder, 'list.json')
  const nodes = [{ id: 'a', address: 'x:1', raft_bind: 'x:2', gateway: 'http://x' }]
  const members = [{ id: 'a', address: 'x:1' }]
  writeFileSync(file, JSON.stringify(nodes))
  const own = { nodeId: 'a', members, edgeSocket: null }
  t.strictSame(
    readMemberFile(file),
    { ...own, socket: null, pageOrigins: ['http://x'] },
    'the only member is this node',
  )
  writeFileSync(file, JSON.stringify([...nodes, { id: 'b', address: 'y:1' }]))
  t.equal(readMemberFile(file).nodeId, null)
  const server = { socket: '/s', allowed_origins: ['https://y'] }
  writeFileSync(file, JSON.stringify({ node_id: 'a', nodes, server, more: 1 }))
  const pageOrigins = ['https://y', 'http://x']
  t.strictSame(readMemberFile(file), { ...own, socket: '/s', pageOrigins })
  writeFileSync(file, JSON.stringify({ nodes, server: { socket: 's' } }))
  t.equal(readMemberFile(file).socket, path.join(folder, 's'))
  writeFileSync(file, JSON.stringify({ nodes, edge: { socket: 'e' } }))
  t.equal(readMemberFile(file).edgeSocket, path.join(folder, 'e'))
  const wrong = {
    '{': /list.json:1:2: the text ends before the closing }/,
    '{}': /"nodes" must be a list/,
    '[{}]': /nodes\[0\].id must be/,
  }
  for (const [text, message] of Object.entries(wrong)) {
    writeFileSync(file, text)
    t.throws(() => readMemberFile(file), message)
  }
  t.throws(() => parseCommandLine(['--no-such']), /--no-such/)
})
