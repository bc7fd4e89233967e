/** Converts between a list of arguments and one line with a shell's quotes. Nothing is expanded. */

/** Quotes each word that a shell would not take literally. */
export function joinWords(words: string[]): string {
  return words
    .map((word) => (/^[\p{L}\d_./:=,@%+-]+$/u.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`))
    .join(' ');
}

/** A quote that is not closed reaches to the end. */
export function splitWords(line: string): string[] {
  const unquote = (word: string): string =>
    word.replace(
      /'([^']*)'?|"((?:\\[^]|[^"\\])*)"?|\\([^])/g,
      (_all, single?: string, double?: string, escaped?: string) =>
        single ?? double?.replace(/\\(["\\])/g, '$1') ?? escaped ?? '',
    );
  // A backslash at the end of a line continues the command.
  const words = line.match(/(?:'[^']*'?|"(?:\\[^]|[^"\\])*"?|\\[^\n]|[^\s'"\\])+/g) ?? [];
  return words.map(unquote);
}
