/** The program's log: the methods of pino that are used. Events are logged, not every request. */
export interface Logger {
  info(fields: object, message: string): void
  /** Something failed, and the agent tries again or goes on without it. */
  warn(fields: object, message: string): void
  /** An operator has to act. */
  error(fields: object, message: string): void
}
