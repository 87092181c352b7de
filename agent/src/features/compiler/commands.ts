export { addCompilerCommand } from './process/command.ts'
