/** Takes a node off its host, and leaves nginx's directory as it was before. */

import { existsSync, realpathSync, statSync } from 'node:fs'
import { basename, dirname, join, resolve } from 'node:path'
import { messageOf } from '../lib/pure/error-message.ts'
import { flatten, named, parseDirectives } from '../nginx/config/syntax.ts'
import { findScripts, withImports } from '../nginx/script-imports.ts'
import { SITES_LINE_FILE, STREAM_LINE_FILE } from '../nginx/sites-line.ts'
import { readConfig } from '../platform/settings/config.ts'
import {
  COMPANION_UNIT,
  COMPILER_UNIT,
  CONF,
  CONFIG_SYNC_CONF,
  EARLY_CONF,
  isWithin,
  OWN_SERVER,
  RELAY_UNIT,
  SNIPPETS,
  UNIT,
  UNITS,
  USER,
} from '../platform/settings/installation-paths.ts'
import { endedStep, removeUserStep } from './account.ts'
import { serviceEnvironment } from './agent-files.ts'
import {
  bytesAsText,
  fileStep,
  filesBelow,
  isFile,
  isThere,
  removeEmptyStep,
  removeStep,
  takeFileStep,
} from './file-steps.ts'
import type { Host } from './host.ts'
import { lateAddressOf } from './late-address.ts'
import { reloadSteps, testNginx } from './nginx.ts'
import { withFormerLimits } from './nginx-limits.ts'
import { runningProgram } from './program.ts'
import { dropInOf, enablingLink, writtenFiles } from './services.ts'
import { currentSettings } from './set-up.ts'
import { settingsStep } from './settings.ts'
import { withoutInclude } from './site.ts'
import {
  checkStep,
  noneRan,
  type Outcome,
  outcomeOf,
  performAll,
  performEach,
  type Step,
} from './steps.ts'
import { withoutStreamLine } from './stream-line.ts'

export interface Removal {
  /** also remove configuration, data and user */
  readonly purge: boolean
  /** a further file with the include line; those in nginx's configuration are found anyway */
  readonly site?: string | undefined
  /** steps that delete the copy of the program that scripts/install has made */
  readonly copy?: readonly Step[]
}

const NO_SITES =
  "after the removal this host serves none of the cluster's sites: take it out of their DNS records or load balancer"

/** nginx's configuration before the removal. */
interface Before {
  readonly files: readonly string[]
  /** why nginx rejects it or cannot be run; null if it is valid */
  readonly fault: string | null
}

/** @throws Error if nginx cannot do without our files; nothing has changed then */
export async function removeHost(host: Host, removal: Removal): Promise<Outcome> {
  const before: Before = await testNginx(host).then(
    files => ({ files, fault: null }),
    error => ({ files: [], fault: messageOf(error) }),
  )
  checkNoDependents(host, removal, before)
  const logs = separateLog(host)
  const hadSites = Boolean(
    statSync(join(host.places.compiledLink, 'sites.conf'), { throwIfNoEntry: false })?.size,
  )
  const done = await performAll(retreat(host, removal, before), host)
  done.push(...(await performEach(cleaning(host, removal), host)))
  const kept = [
    ...[...stateOf(host), host.places.configSyncLink].filter(existsSync),
    ...(host.root === '' ? [`the user ${USER}`] : []),
  ]
  return outcomeOf(done, [
    ...(hadSites ? [NO_SITES] : []),
    ...host.policy.notes('Do that with systemctl: they still run with files that were removed'),
    ...(removal.purge || host.installed === null
      ? []
      : [`kept (use --purge to remove): ${kept.join(', ')}`]),
    ...(removal.purge
      ? logs.map(dir => `kept log.log_dir ${dir}: empty it before this host becomes a node again`)
      : []),
  ])
}

/** What only a purge deletes. */
function stateOf({ places }: Host): string[] {
  return [dirname(places.config), places.data, places.configSync]
}

/** A log outside of our own directories is not deleted: the operator has chosen the place, and may keep more there. */
function separateLog(host: Host): string[] {
  const { places } = host
  const result = readConfig({ file: places.config, env: serviceEnvironment(places), overrides: {} })
  if (result.kind === 'faults') return []
  const { dir } = result.config.log
  return stateOf(host).some(folder => isWithin(dir, folder)) ? [] : [dir]
}

function checkNoDependents(host: Host, { purge, copy }: Removal, { files }: Before): void {
  const { nginx, share, configSyncLink, compiled, compiledLink } = host.places
  const doomed = [
    ...[EARLY_CONF, CONF, OWN_SERVER, SNIPPETS].map(name => join(nginx, name)),
    share,
    compiledLink,
    compiled,
    ...(copy === undefined
      ? ['build', 'nginx'].map(name => join(runningProgram().root, name))
      : []),
    ...(purge ? [...stateOf(host), configSyncLink, join(nginx, CONFIG_SYNC_CONF)] : []),
  ]
  const dependents = dependentsOf(nginx, files, doomed)
  const refusal =
    "nginx would not start without raft-nginx, so nothing was removed. First remove these references from nginx's configuration:"
  if (dependents.length > 0) throw new Error([refusal, ...dependents].join('\n  '))
}

/** First part: disconnects nginx and stops the services. nginx's configuration never refers to missing files. */
function retreat(host: Host, { purge, site }: Removal, { files, fault }: Before): Step[] {
  const { places, systemd } = host
  const settings = currentSettings(host)
  const candidates = [site ?? '', settings?.site ?? '', ...files, ...filesBelow(places.nginx)]
  const sites = new Set(candidates.filter(isFile).map(file => realpathSync(file)))
  // The operator's servers may live in the companion's last release.
  const keepsLink =
    !purge && (fault !== null || files.some(file => isWithin(file, places.configSyncLink)))
  const changes = [
    ...[...sites].filter(file => isWithin(file, host.root)).flatMap(removeLineSteps),
    ...[
      ...[OWN_SERVER, EARLY_CONF, CONF].map(name => join(places.nginx, name)),
      ...[...sites].filter(file => isLineFile(file) && isWithin(file, host.root)),
      ...(keepsLink ? [] : [join(places.nginx, CONFIG_SYNC_CONF), places.configSyncLink]),
    ]
      .filter(isThere)
      .map(takeFileStep),
  ]
  const { revert, reload } = reloadSteps(host, noneRan(changes))
  const test = checkStep('test nginx', async () => void (await testNginx(host)), noneRan(changes))
  return [
    ...(systemd.runs ? [] : [endedStep(places)]),
    revert,
    ...(settings === null || purge ? [] : [settingsStep(places, settings)]),
    systemd.stop(COMPANION_UNIT),
    systemd.stop(COMPILER_UNIT),
    ...changes,
    ...[test, reload].map(step =>
      fault === null ? step : { ...step, leftOut: `even before, ${fault}` },
    ),
    systemd.stop(UNIT),
    systemd.stop(RELAY_UNIT),
    ...(systemd.runs && host.policy.forbidden.every(each => !each.startsWith('stop '))
      ? [endedStep(places)]
      : []),
  ]
}

/** The compiler has written these. */
function isLineFile(file: string): boolean {
  return [SITES_LINE_FILE, STREAM_LINE_FILE].includes(basename(file))
}

function removeLineSteps(file: string): Step[] {
  const text = bytesAsText(file)
  const without = withFormerLimits(withoutStreamLine(withoutInclude(text)))
  const what =
    withFormerLimits(text) === text
      ? `remove the gateway's include line from ${file}`
      : `undo the edits of raft-nginx in ${file}`
  return without === text ? [] : [{ ...fileStep(file, Buffer.from(without, 'latin1')), what }]
}

/** Second part: deletes what nothing uses any more. */
function cleaning(host: Host, { purge, copy = [] }: Removal): Step[] {
  const { places, systemd, installed } = host
  const late = lateAddressOf(places, installed?.listen ?? 'off')
  const files = [
    join(places.nginx, SNIPPETS),
    places.compiledLink,
    places.compiled,
    places.keptScripts,
    ...(late === null ? [] : [late.file]),
    ...UNITS.flatMap(unit => [enablingLink(places, unit), ...writtenFiles(places, unit)]),
    places.nginxUnit,
    places.nginxRetry,
    places.tmpfiles,
    places.run,
    dirname(places.edgeSocket),
    places.traffic,
    places.reloadPending,
    ...places.caches,
  ]
  const folders = [
    ...(installed?.created ?? []).map(name => join(places.nginx, name)),
    places.backups,
    ...[places.nginxUnit, ...UNITS.map(unit => dropInOf(places, unit))].map(dirname),
  ]
  return [
    ...files.filter(isThere).map(removeStep),
    ...folders.filter(isThere).map(removeEmptyStep),
    systemd.reload(),
    ...copy,
    ...(purge ? stateOf(host).map(removeStep) : []),
    ...(purge && isThere(places.siteLogs) ? [removeStep(places.siteLogs)] : []),
    ...(purge && host.root === '' ? [removeUserStep()] : []),
  ]
}

/** Directives whose file nginx opens when it starts. */
const OPENS_FILE =
  /^(?:include|js_import|js_preload_object|load_module|(?:access|error)_log|\w+_(?:certificate|certificate_key|crl))$/

/**
 * Finds the places in the operator's configuration that need files of ours. `nginx -t` cannot: it passes while the
 * files exist, and a package manager deletes them only after it has asked us.
 * @param folder the directory of nginx.conf
 * @param files all files that nginx reads
 * @param doomed files and directories that are about to be deleted
 * @returns one line for each place that needs one of them
 */
function dependentsOf(folder: string, files: readonly string[], doomed: string[]): string[] {
  const isNamed = (path: string) => doomed.some(each => isWithin(path, each))
  const isDoomed = (path: string) =>
    isNamed(path) || (existsSync(path) && isNamed(realpathSync(path)))
  const links = files.filter(file => !isNamed(file) && isDoomed(file))
  const directives = files
    .filter(file => !isDoomed(file) && !isLineFile(file))
    .flatMap(file => {
      const text = withoutStreamLine(withoutInclude(bytesAsText(file)))
      return flatten(parseDirectives(text)).map(directive => ({ ...directive, file }))
    })
  const njs = named(directives, 'js_path').map(({ args }) => resolve(folder, args[0] ?? ''))
  const search = { folder, njs, lua: [] }
  const needs = directives
    .filter(({ name }) => OPENS_FILE.test(name))
    .flatMap(({ name, args, file }) => {
      const paths = name.startsWith('js_')
        ? withImports('njs', findScripts(args.at(-1) ?? '', search), search)
        : [resolve(folder, args[0] ?? '')]
      const needed = paths.find(isDoomed)
      return needed === undefined ? [] : [`${file}: "${name} ${args.join(' ')}" needs ${needed}`]
    })
  return [...links.map(file => `${file} is a link to ${realpathSync(file)}`), ...needs]
}
