/** Loaded into an agent by `--import`: each write to its log takes as many ms more as the file `$SLOW_LOG_FILE` says. */
import fs from 'node:fs'

const { open, write } = fs
const { SLOW_LOG_FILE } = process.env
const synced = new Set()

fs.open = (path, flags, ...rest) => {
  const done = rest.pop()
  open(path, flags, ...rest, (error, descriptor) => {
    if (flags & fs.constants.O_DSYNC) synced.add(descriptor)
    else synced.delete(descriptor)
    done(error, descriptor)
  })
}

fs.write = (descriptor, ...rest) => {
  const ms = synced.has(descriptor) ? Number(fs.readFileSync(SLOW_LOG_FILE, 'utf8')) : 0
  if (ms > 0) setTimeout(() => write(descriptor, ...rest), ms)
  else write(descriptor, ...rest)
}
