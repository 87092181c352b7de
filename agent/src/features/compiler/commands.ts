export { addCompileCommand } from './cli/compile-command.ts'
export { addCompilerCommand } from './process/command.ts'
