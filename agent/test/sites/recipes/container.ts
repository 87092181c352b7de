/**
 * Runs programs in the root file system of `scripts/lib/applications.ts`, as www-data. They share the network and one folder with
 * the test. They can resolve only the names of sites, so none of them looks for updates.
 */
import { execFile } from 'node:child_process'
import { chownSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { CONDA_FOLDER, DEBIAN_ROOT } from '../../../../scripts/lib/applications.ts'
import { launch, type Started } from '../../../../scripts/lib/processes.ts'

const WWW_DATA = 33
const RUN_MS_MAX = 5 * 60_000

/** The mounts end with the namespace, and so do all processes when `unshare` is killed. */
const ENTER = `root=$1 shared=$2 conda=$3 folder=$4 script=$5
mount -t proc proc "$root/proc"
mount --rbind /dev "$root/dev"
mount -t tmpfs tmpfs "$root/tmp"
mount -t tmpfs tmpfs "$root/var/tmp"
for path in "$shared" "$conda"; do
  mkdir -p "$root$path"
  [ ! -e "$path" ] || mount --bind "$path" "$root$path"
done
for file in hosts nsswitch.conf; do mount --bind "$shared/$file" "$root/etc/$file"; done
exec unshare --root "$root" --wd "$folder" setpriv --reuid ${WWW_DATA} --regid ${WWW_DATA} --clear-groups --pdeathsig KILL \\
  env -i PATH="/usr/bin:/usr/sbin:$conda/bin" HOME="$folder" LANG=C.UTF-8 \\
  SSL_CERT_FILE="$shared/root.pem" CURL_CA_BUNDLE="$shared/root.pem" GIT_SSL_CAINFO="$shared/root.pem" AWS_CA_BUNDLE="$shared/root.pem" \\
  bash -eo pipefail -c "$script"`

export class Container {
  readonly #shared: string

  /** @param shared has the same path inside @param hostNames lead to 127.0.0.1 */
  constructor(shared: string, hostNames: readonly string[]) {
    this.#shared = shared
    mkdirSync(shared, { recursive: true })
    writeFileSync(join(shared, 'hosts'), `127.0.0.1 localhost ${hostNames.join(' ')}\n`)
    writeFileSync(join(shared, 'nsswitch.conf'), 'passwd: files\ngroup: files\nhosts: files\n')
  }

  /** Makes it the only root certificate of the clients. */
  trust(pem: string): void {
    writeFileSync(join(this.#shared, 'root.pem'), pem)
  }

  /** @returns the path of a folder in which the programs may write */
  makeFolder(name: string): string {
    const folder = join(this.#shared, name)
    mkdirSync(folder, { recursive: true })
    chownSync(folder, WWW_DATA, WWW_DATA)
    return folder
  }

  start(folder: string, script: string): Started {
    return launch({ program: 'unshare', args: this.#args(folder, script) })
  }

  /**
   * @returns what the script prints
   * @throws Error with all its output, if it fails
   */
  run(folder: string, script: string): Promise<string> {
    const options = { timeout: RUN_MS_MAX, killSignal: 'SIGKILL', maxBuffer: 2 ** 26 } as const
    return new Promise((resolve, reject) => {
      execFile('unshare', this.#args(folder, script), options, (error, stdout, stderr) => {
        if (error === null) resolve(stdout)
        else reject(new Error(`${script}\nfailed with ${error.code}: ${stdout}${stderr}`))
      })
    })
  }

  #args(folder: string, script: string): string[] {
    const namespaces = ['--mount', '--pid', '--fork', '--kill-child']
    const values = [DEBIAN_ROOT, this.#shared, CONDA_FOLDER, folder, script]
    return [...namespaces, 'sh', '-ec', ENTER, 'sh', ...values]
  }
}
