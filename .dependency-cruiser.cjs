// The layers of agent/docs/architecture.md: imports go down only.
const layer = (name, ...below) => ({
  name: `${name} imports only from layers below`,
  severity: 'error',
  from: { path: `^agent/src/${name}/` },
  to: {
    path: '^agent/src/',
    pathNot: [`${name}/`, ...below].map(path => `^agent/src/${path}`),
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

const belowPlatform = [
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
    {
      ...layer('platform', ...belowPlatform),
      from: { path: '^agent/src/platform/', pathNot: '^agent/src/platform/edges/' },
    },
    // An edge reads from the configuration in the log whom it believes.
    layer('platform/edges', 'platform/', 'raft/(?:configuration|codec)\\.ts$', ...belowPlatform),
    layer(
      'http',
      'platform/',
      'node/',
      kvInterface,
      'machine/plugin/api\\.ts$',
      'machine/state-machine\\.ts$',
      'raft/types\\.ts$',
      'lib/',
      'os/',
    ),
    layer('repair', 'platform/', 'config/', 'node/', 'log/', 'machine/', 'raft/', 'lib/', 'os/'),
    layer('tree', 'platform/', 'node/', 'log/', 'peers/', 'machine/', 'raft/', 'lib/', 'os/'),
    layer('nginx', 'platform/', 'node/', 'raft/types\\.ts$', 'lib/', 'os/'),
    layer('nginx/config', 'lib/'),
    layer('host', 'cli/', 'nginx/', 'config/', 'lib/', 'os/'),
    {
      name: 'the core imports no feature',
      severity: 'error',
      from: {
        path: '^agent/src/',
        pathNot: '^agent/src/(?:features/|main[/.]|cli/commands\\.ts$)',
      },
      to: { path: '^agent/src/features/' },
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
      to: { path: '^agent/src/(?:main[/.]|cli/(?:commands|program)\\.ts$)' },
    },
  ],
  options: {
    tsPreCompilationDeps: true,
    doNotFollow: { path: 'node_modules' },
    enhancedResolveOptions: { extensions: ['.ts', '.js'] },
  },
}
