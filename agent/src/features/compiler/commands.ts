export { addCompileCommand } from './cli/compile-command.ts'
