/** Makes a generation: renders it, writes it, lets nginx test it, and switches the link. */
import { messageOf } from '../../../lib/error-message.ts'
import { type LinkPaths, refusalOf, testMirrored } from '../../../nginx/mirrored-test.ts'
import { VERSION } from '../../../os/package-files.ts'
import { agentUidOf } from '../../../platform/agent-user.ts'
import type { PartRenderer } from '../../../platform/generation-part.ts'
import type { Finding } from '../../../platform/rules/findings.ts'
import { PLAIN_SURROUNDINGS, type RuleFiles } from '../../rules/commands.ts'
import type { Known } from './agent-link.ts'
import { type Configuration, digestOf, reloadFileOf } from './configuration.ts'
import {
  type Description,
  type Files,
  type Generations,
  MAIN,
  NO_PART,
  type Part,
} from './generations.ts'
import { minimalMain } from './minimal-main.ts'

export interface BuilderOptions {
  readonly paths: LinkPaths
  readonly agentSocket: string
  readonly raftDir: string
  readonly rules: RuleFiles
  readonly renderPart: PartRenderer
  readonly generations: Generations
  readonly configuration: Configuration
}

/** What the active generation stands for. It may be newer than its description: equal files are not written again. */
export interface Built {
  readonly known: Known
  readonly part: Part
  /** what is left out; empty: nothing */
  readonly omissions: string
}

interface RenderedPart extends Part {
  /** missing: they are on disk */
  readonly files?: Files
}

/** Files that nginx has refused are not tested again before this time. */
const RETEST_MS = 15_000

class Refused extends Error {
  override readonly name = 'Refused'
}

export class Builder {
  readonly #options: BuilderOptions
  #part: { readonly from: string; readonly result: RenderedPart | string } | null = null
  #passedKey = ''
  readonly #refusals = new Map<string, { readonly message: string; readonly at: number }>()

  constructor(options: BuilderOptions) {
    this.#options = options
  }

  /**
   * Certificates that cannot be used do not hold up the rules: their previous files stay.
   * @param current is called right before the rules are read
   * @throws Error with a message for the operator. The link then is as before.
   */
  async build(current: () => Known, reload: 'auto' | 'manual'): Promise<Built> {
    const part = this.#renderPart(current(), reload)
    let fault = part
    if (typeof part !== 'string') {
      try {
        return await this.#buildWith(current(), part, [])
      } catch (error) {
        if (!(error instanceof Refused) || part.key === this.#activePart().key) throw error
        fault = error.message
      }
    }
    const omission = `the files of the certificates stay as they were: ${fault}`
    return this.#buildWith(current(), this.#activePart(), [omission])
  }

  /** Null: nginx refuses the files that are on disk. */
  findings(): Finding[] | null {
    const { rules, configuration } = this.#options
    if (configuration.refusal !== null) return null
    return configuration.survey && rules.findings(configuration.survey.dump)
  }

  /** The next generation is tested, even if only addresses have changed. */
  forgetTests(): void {
    this.#passedKey = ''
    this.#refusals.clear()
  }

  async #buildWith(known: Known, part: RenderedPart, omissions: string[]): Promise<Built> {
    const { rules, generations, configuration, agentSocket, paths } = this.#options
    const { active, activeFiles } = generations
    const { index } = known
    const surroundings =
      configuration.survey?.surroundings ?? active?.surroundings ?? PLAIN_SURROUNDINGS
    const logs = configuration.survey?.accessLogs ?? { files: [], needsSite: false }
    const extra = `${VERSION} ${part.key}${logs.files}`
    const { files: own, ...rendered } = rules.render({ index, agentSocket, surroundings, extra })
    const { files: partFiles, ...partDescription } = part
    const optional = reloadFileOf(paths).replace(/\.conf$/, '*.conf')
    const main = `${own.get(MAIN)}${part.http}\ninclude ${optional};\n`
    const hasLogs =
      !logs.needsSite || [...own.values()].some(text => text.includes('/traffic.conf'))
    const files = new Map([...own, ...(hasLogs ? logs.files : []), [MAIN, main]])
    const { length: count, 0: first } = rules.faults
    if (first)
      omissions.push(`${count} rules are left out: ${first.kind} ${first.id}: ${first.fault}`)
    const isSame =
      active?.id === rendered.id &&
      [...files].every(([name, text]) => name === MAIN || activeFiles.get(name) === text)
    if (!isSame) {
      const bytes = [...files.values()].reduce((sum, text) => sum + text.length, 0)
      const description = { ...rendered, index, surroundings, part: partDescription, bytes }
      await this.#install(description, files, partFiles)
    }
    return { known, part: partDescription, omissions: omissions.join('\n') }
  }

  async #install(description: Description, files: Files, partFiles?: Files): Promise<void> {
    const { generations, configuration } = this.#options
    const key = `${description.testKey} ${configuration.survey?.digest} ${configuration.refusal}`
    for (const [each, { at }] of this.#refusals) {
      if (performance.now() > at + RETEST_MS) this.#refusals.delete(each)
    }
    const refusal = this.#refusals.get(key)
    if (refusal) throw new Refused(refusal.message)
    if (partFiles) generations.writePart(description.part, partFiles)
    const name = generations.write(description, files)
    try {
      if (key !== this.#passedKey) await this.#test(name, files, key)
      generations.link(name, description, files)
    } catch (error) {
      generations.discard(name)
      throw error
    }
  }

  /** @throws Refused */
  async #test(name: string, files: Files, key: string): Promise<void> {
    const { paths, generations, configuration } = this.#options
    const { survey, refusal } = configuration
    const directory = generations.pathOf(name)
    const isUsable = refusal === null && survey?.includesLink === true
    const own = isUsable ? {} : { mainText: minimalMain(paths, files, survey?.dump ?? '') }
    const output = await testMirrored(paths, { directory, flag: '-t', ...own })
    if (output.ok) {
      this.#passedKey = key
      return
    }
    const message = `nginx refuses them: ${refusalOf(output).trim().replaceAll(`${directory}/`, '')}`
    this.#refusals.set(key, { message, at: performance.now() })
    throw new Refused(message)
  }

  /** A string says why they cannot be rendered. */
  #renderPart({ part }: Known, reload: 'auto' | 'manual'): RenderedPart | string {
    if (part === null) return this.#activePart()
    const { configuration, generations, renderPart, raftDir } = this.#options
    const { survey } = configuration
    // Without the configuration, the result could lack what the next start needs.
    if (survey === null) return this.#activePart()
    const from = `${part.digest} ${reload} ${survey.digest}`
    if (this.#part?.from === from && typeof this.#part.result !== 'string') return this.#part.result
    let result: RenderedPart | string
    try {
      const previous = (name: string) => generations.activeText(name)
      const context = { reload, dump: survey.dump, agentUid: agentUidOf(raftDir), previous }
      const { files, http, report } = renderPart(part.json, context)
      const key = files.size === 0 && http === '' ? '' : digestOf(JSON.stringify([http, ...files]))
      result = { digest: part.digest, key, http, report, files }
    } catch (error) {
      result = messageOf(error)
    }
    this.#part = { from, result }
    return result
  }

  #activePart(): RenderedPart {
    return this.#options.generations.active?.part ?? NO_PART
  }
}
