/** Errors that are sent to another process. */
import { messageOf } from './error-message.ts'

/** An error without its class. `fields` are its own properties, such as `code`. */
export interface SentError {
  readonly kind: string
  readonly message: string
  readonly stack: string | undefined
  readonly fields: object
}

type ErrorClass = new (...args: never[]) => Error

const classes = new Map<string, ErrorClass>()

/** Errors of this class keep their class and fields. Any other arrives as an `Error` with its name and code. */
export function makePortable(kind: string, errorClass: ErrorClass): void {
  classes.set(kind, errorClass)
}

export function sentError(thrown: unknown): SentError {
  const error: Error & { code?: unknown } =
    thrown instanceof Error ? thrown : new Error(messageOf(thrown))
  const { name, code, message, stack } = error
  const [kind = ''] = [...classes].find(([, each]) => error instanceof each) ?? []
  return { kind, message, stack, fields: kind === '' ? { name, code } : { ...error } }
}

export function receivedError({ kind, message, stack, fields }: SentError): Error {
  const error = Object.assign(new Error(message), fields, { stack })
  return Object.setPrototypeOf(error, (classes.get(kind) ?? Error).prototype)
}
