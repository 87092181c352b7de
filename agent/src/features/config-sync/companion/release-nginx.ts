/** The nginx that runs the releases of config sync: it can also test a release without activating it. */

import {
  type LinkPaths,
  linesMatching,
  refusalOf,
  testMirrored,
} from '../../../nginx/mirrored-test.ts'
import { NginxControl } from '../../../nginx/nginx-control.ts'
import { takenNames } from './taken-names.ts'

export type CheckResult =
  | {
      readonly kind: 'passed'
      readonly warning: string | null
      /** a message for each server name that the release takes from this host's own sites */
      readonly takenNames?: readonly string[]
    }
  | { readonly kind: 'refused'; readonly message: string }
  /** nginx's configuration does not include the release */
  | { readonly kind: 'unincluded' }

export class ReleaseNginx extends NginxControl {
  readonly #paths: LinkPaths

  constructor(paths: LinkPaths) {
    super(paths)
    this.#paths = paths
  }

  /** Tests nginx's whole configuration as if this release were active. */
  async check(directory: string): Promise<CheckResult> {
    const output = await testMirrored(this.#paths, { directory, flag: '-T' })
    if (!output.ok) return { kind: 'refused', message: refusalOf(output) }
    if (!output.isIncluded) return { kind: 'unincluded' }
    const taken = takenNames(output.stdout, directory)
    const warning = linesMatching(output.stderr, /\[warn\]/)
    return { kind: 'passed', warning, ...(taken.length > 0 && { takenNames: taken }) }
  }
}
