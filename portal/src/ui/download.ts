/** Saves files that the page has built. */

export function download(name: string, content: BlobPart, type: string): void {
  const link = document.createElement('a');
  link.href = URL.createObjectURL(new Blob([content], { type }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}

export type Cell = string | number | null | undefined;

function csvCell(cell: Cell): string {
  const text = `${cell ?? ''}`;
  // A spreadsheet runs text that starts with a sign such as `=` or `@` as a formula.
  const safe = /^([\p{L}\p{N}]|-\d+(\.\d+)?$|$)/u.test(text) ? text : `'${text}`;
  return /[",;\t\r\n]/.test(safe) ? `"${safe.replaceAll('"', '""')}"` : safe;
}

/** The byte order mark makes Excel read the file as UTF-8. */
export function downloadCsv(name: string, rows: Cell[][]): void {
  download(name, `\uFEFF${rows.map((row) => `${row.map(csvCell).join(',')}\r\n`).join('')}`, 'text/csv');
}
