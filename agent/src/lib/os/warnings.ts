/** Node no longer prints the warnings that begin with this text. */
export function hideWarning(start: string): void {
  for (const print of process.listeners('warning')) {
    process.off('warning', print)
    process.on('warning', warning => {
      if (!warning.message.startsWith(start)) print(warning)
    })
  }
}
