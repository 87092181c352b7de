/** A main file of our own, to test a generation while nginx refuses the operator's configuration or that lacks the link. */
import { join } from 'node:path'
import { expandIncludes, filesOfDump } from '../../../nginx/config/dump.ts'
import { named } from '../../../nginx/config/syntax.ts'
import type { LinkPaths } from '../../../nginx/mirrored-test.ts'
import { findJsModule, runNginx } from '../../../nginx/nginx-binary.ts'
import { type Files, MAIN } from './generations.ts'

const OUR_VARIABLES = /(?<=\$\{?)(?:raft|rn)_\w+/g
/** This test leaves the sites out. */
const SITE_FILE = /^(?:sites|stream|site-defaults|defaults\/|printed)/
const TEMP_PATHS = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi']

/**
 * It names no path of the real nginx: even a test gives such directories to the configured user.
 * @param dump the last configuration that nginx has accepted; may be empty
 */
export function minimalMain(paths: LinkPaths, files: Files, dump: string): string {
  const { binary, workDirectory, linkName } = paths
  const scratch = (name: string) => join(workDirectory, 'check', `.${name}`)
  const build = runNginx(binary, ['-V']).text
  const module = named(expandIncludes(filesOfDump(dump)), 'load_module')
    .map(({ args: [file = ''] }) => file)
    .find(file => file.endsWith('ngx_http_js_module.so'))
  const jsModule = module ?? findJsModule(binary)
  // The snippets define some of these. nginx lets the generation define the others again.
  const variables = new Set(
    [...files].flatMap(
      ([name, text]) => (!SITE_FILE.test(name) && text.match(OUR_VARIABLES)) || [],
    ),
  )
  return [
    jsModule === null ? '' : `load_module "${jsModule}";`,
    `pid ${scratch('pid')};`,
    'error_log stderr;',
    'events {}',
    'http {',
    'access_log off;',
    ...TEMP_PATHS.filter(name => !build.includes(`--without-http_${name}_module`)).map(
      name => `${name}_temp_path ${scratch(name)};`,
    ),
    ...[...variables].map(name => `js_var $${name};`),
    `include ${linkName}/${MAIN};`,
    '}\n',
  ].join('\n')
}
