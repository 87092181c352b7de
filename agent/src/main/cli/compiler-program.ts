/** `raft-nginx compiler` without the other commands. It runs on every gateway, and their code would take 10 MB. */
import type { Command } from '../../cli/command.ts'
import type { ExitCode } from '../../cli/command-error.ts'
import type { ProcessIo } from '../../cli/context.ts'
import { keepHeapSmall } from '../../lib/os/heap-growth.ts'
import { hostMemoryBytes } from '../../lib/os/host-memory.ts'
import { renderCertificateFiles } from '../../sites/certificates/compiled/files.ts'
import { addCompilerCommand } from '../../sites/compiler/agent/cli/compiler-command.ts'
import { SITE_RENDERER } from '../../sites/site/render/gateway.ts'
import { emptyProgram, runCommand } from './runner.ts'

export function addCompiler(program: Command): void {
  addCompilerCommand(program, { siteRenderer: SITE_RENDERER, renderPart: renderCertificateFiles })
}

/** @returns the exit status */
export function runProgram(
  args: readonly string[],
  io: ProcessIo,
  { version }: { readonly version: string },
): Promise<ExitCode> {
  keepHeapSmall(hostMemoryBytes())
  return runCommand(args, io, mode => {
    const program = emptyProgram(io, version, mode)
    addCompiler(program)
    return program
  })
}
