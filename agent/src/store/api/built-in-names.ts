/** Values of the setting `machine`, besides paths of modules. */
export const BUILT_IN_ENGINES = ['sqlite-kv', 'sql', 'level-kv'] as const

/** Matches the path of a module, as opposed to the name of a built-in state machine. */
export const ENGINE_PATH = /\/|\.[cm]?[jt]s$/
