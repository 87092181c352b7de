/** `raft-nginx compiler` without the other commands. It runs on every gateway, and their code would take 10 MB. */
import type { Command } from '../../cli/command.ts'
import type { ExitCode } from '../../cli/command-error.ts'
import type { ProcessIo } from '../../cli/context.ts'
import { renderCertificateFiles } from '../../fleet/features/certificates/compiled/files.ts'
import { addCompilerCommand } from '../../fleet/features/compiler/cli/compiler-command.ts'
import { SITE_RENDERER } from '../../fleet/features/sites/render/gateway.ts'
import { keepHeapSmall } from '../../shared/os/heap-growth.ts'
import { hostMemoryBytes } from '../../shared/os/host-memory.ts'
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
