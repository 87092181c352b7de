/** Values of the setting `machine`, besides paths of files. */
export const BUILT_IN_ENGINES = ['sqlite-kv', 'sql', 'level-kv'] as const

/** Matches the path of an engine's file, as opposed to the name of a built-in engine. */
export const ENGINE_PATH = /\/|\.[cm]?[jt]s$/
