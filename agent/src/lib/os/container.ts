/**
 * Whether this process runs in a container such as that of our image, which has no sudo, apt or systemd. Advice differs
 * there. The image sets this variable, and so does Podman. systemd does not pass it on to services.
 */
export function isInContainer(): boolean {
  const { container } = process.env
  return container === 'docker' || container === 'podman'
}
