// Returns '1' or '', which nginx's `if` treats as true and false. While this nginx has no copy of the store yet, the
// site is closed and all flags are off.
import kv from 'raft-kv.js'

function on(key) {
  return kv.get(key) === 'on' ? '1' : ''
}

function closed() {
  return on('site/maintenance') || kv.noCopy()
}

function newCheckout() {
  return on('flag/new-checkout')
}

export default { closed, newCheckout }
