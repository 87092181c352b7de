/**
 * Testing 500 sites takes nginx as long as loading them. So a generation is tested without those that have passed as they are.
 * The http level is always tested. What a server needs there follows from its own text, so another site's cache or map is no
 * reason to test it again. Such a test also leaves out the address lists, which may be very long.
 */
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { mirrorDirectory, type NginxOutput } from '../../../nginx/nginx-binary.ts'
import { gatewayText, type PrintedGateway, SITES } from '../output/gateway-config.ts'
import { fill, type SlotContents } from '../output/print.ts'
import { digestOf } from './configuration.ts'
import { MAIN, type Part } from './generations.ts'

interface Subject {
  /** of the generation */
  readonly directory: string
  /** its `sites.conf`; null: it has none */
  readonly gateway: PrintedGateway | null
  readonly slots: SlotContents
  /** see `RenderedRules` */
  readonly addressFiles: readonly string[]
  readonly part: Part
  /** digest of the operator's configuration */
  readonly survey: string
}

/** The default server, and one site for the files that all of them include. */
const ALWAYS_TESTED = 2

export class TestedSites {
  readonly #scratch: string
  #passed = new Set<string>()

  constructor(workDirectory: string) {
    this.#scratch = join(workDirectory, 'abridged')
  }

  async test(
    { directory, gateway, slots, addressFiles, part, survey }: Subject,
    run: (directory: string) => Promise<NginxOutput>,
  ): Promise<NginxOutput> {
    const { servers = [] } = gateway ?? {}
    const keys = servers.map(({ text, certificates = '' }) =>
      digestOf(`${survey} ${part.folders?.[certificates]} ${fill(text, slots)}`),
    )
    const due = servers.filter((_, at) => at < ALWAYS_TESTED || !this.#passed.has(keys[at] ?? ''))
    try {
      const isWhole = gateway === null || due.length === servers.length
      const abridged = isWhole ? null : gatewayText({ ...gateway, servers: due }, slots)
      const output = await run(
        abridged === null ? directory : this.#copy(directory, abridged, addressFiles),
      )
      if (output.ok) this.#passed = new Set(keys)
      return { ...output, stderr: output.stderr.replaceAll(this.#scratch, directory) }
    } finally {
      rmSync(this.#scratch, { recursive: true, force: true })
    }
  }

  forget(): void {
    this.#passed.clear()
  }

  #copy(directory: string, sites: string, emptied: readonly string[]): string {
    rmSync(this.#scratch, { recursive: true, force: true })
    mkdirSync(this.#scratch, { mode: 0o700 })
    writeFileSync(join(this.#scratch, SITES), sites)
    for (const name of emptied) writeFileSync(join(this.#scratch, name), '')
    // The main file includes the others by their full paths.
    const main = readFileSync(join(directory, MAIN), 'utf8')
    writeFileSync(
      join(this.#scratch, MAIN),
      main.replaceAll(directory, () => this.#scratch),
    )
    mirrorDirectory(directory, this.#scratch, () => false)
    return this.#scratch
  }
}
