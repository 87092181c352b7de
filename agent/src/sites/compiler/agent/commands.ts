/** The entry point of the compiler feature for the command line: it exports `rules compile`. */
export { addCompileCommand } from './cli/compile-command.ts'
