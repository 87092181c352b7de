/** The response headers that tell caches what they may keep. nginx's script imports this file, so it must import nothing. */
export const FOR_CACHES: RegExp =
  /^(?:(?:.+-)?cache-control|surrogate-control|edge-control|x-accel-expires|expires)$/i
