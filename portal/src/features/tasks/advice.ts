/** The node's details of a reason. A mere count of codes is left out: the list of refusals says the same in words. */
export function detailOf(reason: { detail: string }): string {
  return /^(\d+ x \w+(, |$))+$/.test(reason.detail) ? '' : reason.detail;
}
