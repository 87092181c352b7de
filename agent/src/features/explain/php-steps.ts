/**
 * Explains how a PHP directory handles a path. It mirrors features/sites/render/php.ts, but does
 * not look at the files.
 */
import type { Outcome } from '../../model/explain.ts'
import { fileBaseOf, type ResolvedLocation } from '../../model/sites/locations.ts'
import { frontControllerOf, mayRun, namedScript, REFUSED_PATH } from '../../model/sites/php.ts'
import { isHiddenName, isHiddenScript } from '../../model/sites/scripts.ts'
import { refused, served, type Trail } from './world.ts'

export interface PhpRoute {
  /** What nginx tries, in its order. */
  readonly text: string
  readonly mayRunScript: boolean
  readonly mayServeFile: boolean
}

/** @param all the locations of the site */
export function phpRouteOf(
  location: ResolvedLocation,
  all: readonly ResolvedLocation[],
  requestPath: string,
): PhpRoute {
  const root = (location.directory ?? '').replace(/\/$/, '')
  const path = requestPath.slice(fileBaseOf(location).length)
  const { script, pathInfo } = namedScript(path)
  const isNamed = path.startsWith(script)
  const isAllowed = mayRun(requestPath, location, all)
  const runsOwn = isAllowed && (isNamed || path.endsWith('/'))
  const file = path.replace(/\/$/, '/index.html')
  const mayServeFile = !isHiddenName(path) && !isHiddenScript(file, {})
  const front = new RegExp(REFUSED_PATH, 'i').test(path) ? null : frontControllerOf(location)
  const tries = [
    runsOwn && `the script ${root}${script}${pathInfo && ` with PATH_INFO ${pathInfo}`}`,
    mayServeFile && `the file ${root}${file}`,
    front ? `the front controller ${root}${front.script}` : '404',
  ].filter(each => each !== false)
  const cause = isNamed && !isAllowed ? `${script} is not among the scripts that may run here` : ''
  return { text: textOf(tries, cause), mayRunScript: runsOwn || front !== null, mayServeFile }
}

function textOf(tries: readonly string[], cause: string): string {
  if (tries[0] === '404')
    return cause || 'the source of scripts and names that begin with a dot are not served'
  return `${tries.join(', or else ')}${cause && `; ${cause}`}`
}

export function notePhp({ text, mayServeFile }: PhpRoute, trail: Trail): void {
  trail.note('path', text, mayServeFile ? { effect: 'may-answer' } : {})
}

export function withoutScript({ text, mayServeFile }: PhpRoute, trail: Trail): Outcome {
  return mayServeFile ? served('directory', text) : trail.end('path', refused('no-path', 404, text))
}
