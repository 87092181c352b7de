export { addCompileCommand } from './cli/compile-command.ts'
export { addCompilerCommand } from './cli/compiler-command.ts'
