/** The message of whatever was thrown: JavaScript can also throw values that are no `Error`. */
export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error)
}

/** The message, followed by those of its causes: "cannot start nginx: spawn nginx ENOENT". */
export function messageWithCauses(error: unknown): string {
  if (!(error instanceof Error) || error.cause === undefined) return messageOf(error)
  return `${error.message}: ${messageWithCauses(error.cause)}`
}
