/** Calls the `apply` of a state machine in memory, and checks what it returns. */
import type { Result } from '../../engine/state-machine.ts'
import type { CommandContext } from './api.ts'

const REJECTION_CODE = /^[A-Z0-9_]{1,64}$/

/** Thrown by `context.reject`, so that the author's `apply` ends at once. */
class Rejection extends Error {
  override readonly name = 'Rejection'
  readonly code: string

  constructor(code: string) {
    super(`the state machine rejected the command: ${code}`)
    this.code = code
  }
}

/**
 * Calls the author's `apply` for one command.
 * @throws every error of the author except a call of `context.reject`
 */
export function applyOrReject(
  { index, timeMs }: Pick<CommandContext, 'index' | 'timeMs'>,
  apply: (context: CommandContext) => Uint8Array | undefined,
): Result {
  try {
    return { kind: 'done', value: checkedResult(apply({ index, timeMs, reject })) }
  } catch (error) {
    if (error instanceof Rejection) return { kind: 'rejected', code: error.code }
    throw error
  }
}

function reject(code: string): never {
  checkRejectionCode(code)
  throw new Rejection(code)
}

export function checkRejectionCode(code: string): void {
  if (typeof code !== 'string' || !REJECTION_CODE.test(code)) {
    throw new TypeError(`reject("${code}"): a code has 1 to 64 characters of A-Z, 0-9 and _`)
  }
}

/**
 * Checked at run time, because authors write JavaScript too: nobody would await a Promise returned
 * here.
 */
function checkedResult(value: unknown): Uint8Array | null {
  if (value === undefined || value === null) return null
  if (value instanceof Uint8Array) return value
  throw new TypeError(
    `apply must return bytes or nothing, and must not be async; it returned ${typeof value}`,
  )
}
