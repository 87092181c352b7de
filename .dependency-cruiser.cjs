// The rules for imports in agent/src. agent/docs/internals/architecture.md says what each folder holds.

/** The top folders. Each may import only itself and the folders after it. depcruise reports any other import as `not-in-allowed`. */
const FOLDERS = [
  'main',
  'sites',
  'machines',
  'cluster',
  'keys',
  'backup',
  'access',
  'host',
  'cli',
  'server',
  'platform',
  'store',
  'sdk',
  'nginx',
  'raft',
  'types',
  'lib',
]

const source = (...paths) => `^agent/src/(?:${paths.join('|')})`

/** Files that match `from` must not import files that match `to`, unless those match `except`. */
const wall = (name, from, to, ...except) => ({
  name,
  severity: 'error',
  from: { path: source(from) },
  to: { path: source(to), ...(except.length > 0 && { pathNot: source(...except) }) },
})

const ANY = '.'
const ENTRY_POINT = '(?:feature|commands)\\.ts$'
/** A feature is a folder in one of these, or `backup/` or `machines/` as a whole. `repair/` runs before any feature. */
const FEATURE =
  '(?:cluster|keys|access)/(?!repair/)[^/]+/|sites/(?!model/|changes/|compiler/)[^/]+/|sites/compiler/agent/|backup/|machines/'

module.exports = {
  allowedSeverity: 'error',
  allowed: [
    ...FOLDERS.map((folder, at) => ({
      from: { path: source(`${folder}/`) },
      to: { path: source(...FOLDERS.slice(at).map(below => `${below}/`)) },
    })),
    { from: { path: source(ANY) }, to: { pathNot: source(ANY) } },
    { from: { pathNot: source(ANY) }, to: {} },
  ],
  forbidden: [
    { name: 'no cycle', severity: 'error', from: {}, to: { circular: true } },
    {
      name: 'no cycle between features',
      severity: 'error',
      scope: 'folder',
      from: { path: source('(?:sites|cluster|keys|access)/(?!compiler$)[^/.]+$') },
      to: { path: source('(?:sites|cluster|keys|access)/(?!compiler$)[^/.]+$'), circular: true },
    },
    wall(
      'a feature imports another only through feature.ts or commands.ts',
      `(${FEATURE})`,
      FEATURE,
      '$1',
      `.*/${ENTRY_POINT}`,
    ),

    // The site manager runs in a process of its own.
    wall(
      'of the store, the site manager imports only its API and the interface',
      'sites/',
      '(?:machines|cluster|keys|backup|access|server|store)/',
      'store/api/',
      'server/site-manager/interface\\.ts$',
    ),
    wall(
      'changes and the compiler import no feature',
      'sites/(?:changes|compiler(?!/agent))/',
      FEATURE,
    ),
    wall(
      'the model of sites imports nothing with I/O',
      'sites/model/|types/|nginx/config/',
      ANY,
      'sites/model/',
      'types/',
      'nginx/config/',
      'lib/pure/',
    ),

    // The process of a state machine runs code that the agent does not trust.
    wall(
      'the sides of machines/ have only shared/ in common',
      'machines/(agent|cli|process|shared)/',
      'machines/',
      'machines/(?:$1|shared)/',
    ),
    // The exception builds the file of a database from a backup, and loads no code.
    wall(
      "only a state machine's process imports machines/process/",
      '(?!machines/process/|main/cli/machine-backup)',
      'machines/process/',
    ),

    // The simulations and the browser run these.
    wall('Raft and lib/pure have no I/O', '(raft/|lib/pure/)', ANY, '$1', 'lib/pure/'),
    wall('the client imports nothing', 'sdk/client/', ANY, 'sdk/client/'),
    {
      name: 'Raft, lib/pure and the client need no package and no Node.js',
      severity: 'error',
      from: { path: source('raft/', 'lib/pure/', 'sdk/client/') },
      to: { dependencyTypes: ['core', 'npm'] },
    },
    {
      name: 'models use Node.js only for hashes, addresses and host names',
      severity: 'error',
      from: { path: source('sites/model/', 'types/') },
      to: { dependencyTypes: ['core'], pathNot: '^(?:crypto|net|url)$' },
    },
    wall(
      'the node sees only the interfaces of the log, the peers and the engines',
      'store/node/',
      'store/(?:log|peers|engines)/',
      'store/log/(?:log|snapshot)-store\\.ts$',
      'store/peers/(?:transport|member-keys)\\.ts$',
      'store/engines/attached/(?:attached-engine|states)\\.ts$',
    ),
    wall(
      'the log, the peers and the engines know neither the node nor each other',
      'store/(log|peers|engines)/',
      'store/',
      'store/(?:$1|api)/',
    ),
    wall(
      'what the SQLite engines share knows none of them',
      'store/engines/sqlite/',
      'store/(?:engines/(?:kv|sql|level|attached)|api/kv)/',
    ),
  ],
  options: {
    tsPreCompilationDeps: true,
    doNotFollow: { path: 'node_modules' },
    enhancedResolveOptions: { extensions: ['.ts', '.js'] },
  },
}
