const SECTOR = 2048;

/** Builds the smallest CD that SeaBIOS boots (El Torito). It prints `text` on the serial line. */
export function bootableIso(text) {
  const [catalog, program] = [19, 20];
  const iso = Buffer.alloc(512 * SECTOR);
  iso.write("\x01CD001\x01", 16 * SECTOR);
  iso.write("\x00CD001\x01EL TORITO SPECIFICATION", 17 * SECTOR);
  iso.writeUInt32LE(catalog, 17 * SECTOR + 0x47);

  const validationEntry = [1, ...Array(27).fill(0), 0xaa, 0x55, 0x55, 0xaa];
  const bootEntry = [0x88, 0, 0, 0, 0, 0, 4, 0, program];
  iso.set([...validationEntry, ...bootEntry], catalog * SECTOR);

  const selectCom1 = [0xba, 0xf8, 0x03];
  const print = [...Buffer.from(text)].flatMap((byte) => [0xb0, byte, 0xee]);
  const haltForever = [0xf4, 0xeb, 0xfd];
  iso.set([...selectCom1, ...print, ...haltForever], program * SECTOR);
  return iso;
}
