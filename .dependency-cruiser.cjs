// The layers of agent/docs/internals/architecture.md: imports go down only. `legacy/NAME/` belongs to the layer `NAME/`.
const layer = (name, ...below) => ({
  name: `${name} imports only from layers below`,
  severity: 'error',
  from: { path: `^agent/src/(?:legacy/)?${name}/` },
  to: {
    path: '^agent/src/',
    pathNot: [`${name}/`, ...below].map(path => `^agent/src/(?:legacy/)?${path}`),
  },
})

/** What `node` sees of the folders below it: interfaces, never their implementations. */
const ports = [
  'os/clock\\.ts$',
  'log/log-store\\.ts$',
  'log/snapshot-store\\.ts$',
  'peers/transport\\.ts$',
  'peers/member-keys\\.ts$',
  'machine/state-machine\\.ts$',
]

/** Commands, queries and their results; never what carries them out. */
const kvInterface = 'machine/kv/(?:command|transaction|query|row|change|change-feed)\\.ts$'

/** `platform/` and what it sees. The layers above it see the same. */
const platformAndBelow = [
  'platform/',
  'model/',
  'nginx/config/',
  'node/',
  kvInterface,
  'raft/(?:types|ledger)\\.ts$',
  'lib/',
  'os/',
]

module.exports = {
  forbidden: [
    { name: 'no cycle', severity: 'error', from: {}, to: { circular: true } },
    {
      name: 'core is alone',
      severity: 'error',
      from: { path: '^agent/src/(lib|raft|client)/' },
      to: { dependencyTypes: ['core', 'npm'] },
    },
    layer('lib'),
    layer('client'),
    layer('os', 'lib/'),
    layer('raft', 'lib/'),
    layer('log', 'raft/', 'lib/', 'os/'),
    layer('peers', 'raft/', 'lib/', 'os/'),
    layer('machine', 'raft/types\\.ts$', 'lib/', 'os/'),
    {
      name: 'a shared state machine layer does not know the one above',
      severity: 'error',
      from: { path: '^agent/src/machine/sqlite/' },
      to: { path: '^agent/src/machine/(?:kv|sql|level|plugin)/' },
    },
    layer('node', 'raft/', 'lib/', ...ports),
    layer(
      'config',
      'raft/types\\.ts$',
      'peers/credentials\\.ts$',
      'machine/built-in-names\\.ts$',
      'lib/',
      'os/',
    ),
    layer('nginx/config', 'lib/'),
    layer('model', 'nginx/config/', 'lib/'),
    {
      name: 'the model does no I/O',
      severity: 'error',
      from: { path: '^agent/src/(?:legacy/)?model/' },
      // For hashes, and for parsing addresses and host names.
      to: { dependencyTypes: ['core'], pathNot: '^(?:crypto|net|url)$' },
    },
    layer('platform', ...platformAndBelow),
    layer('http', 'machine/plugin/api\\.ts$', 'machine/state-machine\\.ts$', ...platformAndBelow),
    layer('nginx', ...platformAndBelow),
    layer('repair', 'config/', 'log/', 'machine/', 'raft/', ...platformAndBelow),
    layer('edges', 'log/', 'peers/', 'machine/', 'raft/', ...platformAndBelow),
    layer('cli', 'client/', 'config/', 'nginx/', 'peers/', ...platformAndBelow),
    layer('host', 'cli/', 'nginx/', 'config/', 'lib/', 'os/'),
    layer('changes', 'cli/', 'http/', 'config/', ...platformAndBelow),
    layer('compiler', 'changes/', 'nginx/', 'config/', ...platformAndBelow),
    {
      name: 'an adapter in legacy/ is in the folder of its layer',
      severity: 'error',
      from: {},
      to: { path: '^agent/src/legacy/(?!(?:changes|cli|compiler|host|http|machine|model|nginx)/)' },
    },
    {
      name: 'no cycle between features',
      severity: 'error',
      scope: 'folder',
      from: { path: '^agent/src/features/[^/]+$' },
      to: { path: '^agent/src/features/[^/]+$', circular: true },
    },
    {
      name: 'a feature imports another only through feature.ts or commands.ts',
      severity: 'error',
      from: { path: '^agent/src/features/([^/]+)/' },
      to: {
        path: '^agent/src/features/[^/]+/',
        pathNot: [
          '^agent/src/features/$1/',
          '^agent/src/features/[^/]+/(?:feature|commands)\\.ts$',
        ],
      },
    },
    {
      name: 'features do not know who starts them',
      severity: 'error',
      from: { path: '^agent/src/features/' },
      to: { path: '^agent/src/main[/.]' },
    },
  ],
  options: {
    tsPreCompilationDeps: true,
    doNotFollow: { path: 'node_modules' },
    enhancedResolveOptions: { extensions: ['.ts', '.js'] },
  },
}
