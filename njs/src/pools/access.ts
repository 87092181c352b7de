/** Tells the agent whether nginx's workers may use a socket or a directory. The agent has another user, and cannot see all paths. */

import { answerAgent } from '../rules/memory.ts'

/** Imported by the build. */
declare const njsFs: {
  accessSync(path: string, mode: number): void
  realpathSync(path: string): string
}

/** `POST /access`. The response has the error code of access(2), which is empty after a success, and the path with its links resolved. */
function check(r: NginxHTTPRequest): void {
  const request = JSON.parse(r.requestText as string) as { path: string; mode: number }
  let code = ''
  let realPath: string | undefined
  try {
    njsFs.accessSync(request.path, request.mode)
    realPath = njsFs.realpathSync(request.path)
  } catch (error) {
    code = (error as { code: string }).code
  }
  answerAgent(r, { code, realPath })
}

export default { check }
