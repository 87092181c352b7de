/** Finds the files that nginx's workers must read but cannot. `nginx -t` runs as root, and does not open them. */

import { directivesIn } from '../../../nginx/config/file-arguments.ts'
import { type Directive, named, shown } from '../../../nginx/config/syntax.ts'
import { readersOfFile } from '../companion/readers.ts'
import type { FileFault } from './served-certificates.ts'

const READ_BY_WORKERS = /^auth_basic_user_file$|(?<!^init)_by_lua_file$/
/** The master process reads these, unless a variable chooses the file. */
const CERTIFICATE = /ssl_certificate(?:_key)?$/

/**
 * @param main the whole configuration, with the included files in place
 * @param folder of nginx's main file
 * @param pathsOf the existing files that a directive names
 */
export function findUnreadableFiles(
  main: readonly Directive[],
  folder: string,
  pathsOf: (directive: Directive) => readonly string[],
): FileFault[] {
  if (named(main, 'user').some(({ args }) => args[0] === 'root')) return []
  return directivesIn(main)
    .filter(isReadByWorkers)
    .flatMap(directive =>
      pathsOf(directive)
        .filter(path => readersOfFile(path, folder) === 'root')
        .map(path => ({
          text: `only root can read ${path}, so requests that need ${shown(directive)} in ${directive.file} fail. Let the group of nginx's workers read it`,
          paths: [directive.file, path],
        })),
    )
}

function isReadByWorkers({ name, args: [file = ''] }: Directive): boolean {
  return READ_BY_WORKERS.test(name) || (CERTIFICATE.test(name) && file.includes('$'))
}
