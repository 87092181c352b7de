/**
 * The script of sites. It is imported once, at http level, because each `js_import` in a server costs a virtual machine.
 *
 * The classic engine runs a script's top level for each request, in every location that inherits the import. So this one has
 * only the most frequent step. All else is behind `more`, and costs nothing until nginx asks for it (scripts/build-njs.ts).
 */
import certificate from './certificates/handlers/certificate.ts'
import { passesOnlyLimit } from './limits/only-limit.ts'
import functions from './rules/rules.ts'

export default {
  /** For a request that meets nothing but a limit for all requests. */
  limit(r: NginxHTTPRequest): string {
    return passesOnlyLimit(r) ? '' : functions().all(r)
  },
  certificate,
  get more() {
    return functions()
  },
}
