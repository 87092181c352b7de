/** Whether a response consists of server-sent events. @param type its `Content-Type` */
export function isEventStream(type: unknown): boolean {
  return String(type).startsWith('text/event-stream')
}
