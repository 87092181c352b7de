/** Testing 500 sites takes nginx as long as loading them. So a generation is tested without those that have passed as they are. */
import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { mirrorDirectory, type NginxOutput } from '../../nginx/nginx-binary.ts'
import { digestOf } from './configuration.ts'
import { type Part, SITES } from './generations.ts'

interface Subject {
  /** of the generation */
  readonly directory: string
  /** its `sites.conf` */
  readonly text: string
  readonly part: Part
  /** digest of the operator's configuration */
  readonly survey: string
}

const FOLDER = /^ +include \S+\/certificates\/([^/]+)\//m
/** The default server, and one site for the files that all of them include. */
const ALWAYS_TESTED = 2

export class TestedSites {
  readonly #scratch: string
  #passed = new Set<string>()

  constructor(workDirectory: string) {
    this.#scratch = join(workDirectory, 'abridged')
  }

  async test(
    { directory, text, part, survey }: Subject,
    run: (directory: string) => Promise<NginxOutput>,
  ): Promise<NginxOutput> {
    const [head = '', ...servers] = text.split(/^(?=server \{)/m)
    const keys = servers.map(server =>
      digestOf(`${survey} ${head} ${part.folders?.[FOLDER.exec(server)?.[1] ?? '']} ${server}`),
    )
    const due = servers.filter((_, at) => at < ALWAYS_TESTED || !this.#passed.has(keys[at] ?? ''))
    try {
      const isWhole = due.length === servers.length
      const output = await run(isWhole ? directory : this.#copy(directory, head + due.join('')))
      if (output.ok) this.#passed = new Set(keys)
      return { ...output, stderr: output.stderr.replaceAll(this.#scratch, directory) }
    } finally {
      rmSync(this.#scratch, { recursive: true, force: true })
    }
  }

  forget(): void {
    this.#passed.clear()
  }

  #copy(directory: string, sites: string): string {
    rmSync(this.#scratch, { recursive: true, force: true })
    mkdirSync(this.#scratch, { mode: 0o700 })
    writeFileSync(join(this.#scratch, SITES), sites)
    mirrorDirectory(directory, this.#scratch, () => false)
    return this.#scratch
  }
}
