import type { Test } from 'tap'
import { messageOf } from '../../../agent/src/lib/pure/error-message.ts'
import { NGINX } from '../../../agent/test/nginx-program.ts'
import { oldestNginx } from '../../../scripts/lib/matrix.ts'

/** Until the end of this test, clusters get the nginx without shared memory. False if there is none: the test is skipped. */
export function useOldNginx(t: Test): boolean {
  try {
    process.env.NGINX_PROGRAM = oldestNginx()
  } catch (error) {
    t.pass('with an old njs', { skip: messageOf(error) })
    return false
  }
  t.teardown(() => {
    process.env.NGINX_PROGRAM = NGINX
  })
  return true
}
