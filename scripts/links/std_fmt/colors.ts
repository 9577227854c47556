/** The part of `jsr:@std/fmt/colors` that dkv uses, with the same names and signatures. */
let enabled = !Deno.noColor;

export function setColorEnabled(value: boolean): void {
  enabled = value && !Deno.noColor;
}

/** A style continues after a nested one that ends with the same code. */
function paint(open: number, close: number): (str: string) => string {
  const [on, off] = [`\x1b[${open}m`, `\x1b[${close}m`];
  return (str) => enabled ? on + str.replaceAll(off, on) + off : str;
}

export const bold: (str: string) => string = paint(1, 22);
export const dim: (str: string) => string = paint(2, 22);
export const red: (str: string) => string = paint(31, 39);
export const green: (str: string) => string = paint(32, 39);
export const yellow: (str: string) => string = paint(33, 39);
export const blue: (str: string) => string = paint(34, 39);
export const magenta: (str: string) => string = paint(35, 39);
export const cyan: (str: string) => string = paint(36, 39);
