package pennon.internal.io;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static pennon.internal.session.Nanos.SECOND;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import pennon.Kit;
import pennon.internal.eval.Snapshot;
import pennon.internal.json.InvalidDataException;
import pennon.internal.operators.Texts;
import pennon.internal.session.Event;
import pennon.internal.session.Held;
import pennon.internal.session.Proof;

class CacheFileTest {
  private static final CacheFormat FORMAT = new CacheFormat("production", null);

  private final List<CacheFile> opened = new ArrayList<>();
  private Path path;

  @BeforeEach
  void name(@TempDir Path directory) {
    path = directory.resolve("flags.cache");
  }

  @AfterEach
  void close() {
    opened.forEach(CacheFile::close);
  }

  private CacheFile open() {
    opened.add(new CacheFile(path, FORMAT));
    return opened.get(opened.size() - 1);
  }

  private static Held held(long version) {
    Snapshot snapshot = Kit.snapshot(List.of(Kit.flag("zoë", version, ""))).withVersion(version);
    return new Held(snapshot, "cluster", new Proof(0, 0), 3 * SECOND, SECOND, null);
  }

  private long storedVersion() {
    return FORMAT.decode(Kit.bytes(path)).snapshot().version();
  }

  @Test
  void aSavedSnapshotIsRestoredWithTheEnvironmentsBound() throws IOException {
    assertTrue(open().save(held(7)));
    Event.Restored restored = open().load();
    assertEquals(
        List.of(7L, "cluster", 3 * SECOND),
        List.of(restored.snapshot().version(), restored.clusterId(), restored.bound()));
    assertNotNull(restored.snapshot().flag("zoë"));
    assertEquals("rw-------", PosixFilePermissions.toString(Files.getPosixFilePermissions(path)));
  }

  @Test
  void everyTruncationAndChangedByteIsDetected() {
    byte[] intact = FORMAT.encode(held(7), 0);
    for (int at = 0; at < intact.length; at++) {
      byte[] cut = Arrays.copyOf(intact, at);
      byte[] changed = intact.clone();
      changed[at] ^= 4;
      assertThrows(InvalidDataException.class, () -> FORMAT.decode(cut));
      assertThrows(InvalidDataException.class, () -> FORMAT.decode(changed));
    }
  }

  @Test
  void aCacheThatTheGoClientWroteIsReadable() {
    byte[] sample = Kit.bytes(Path.of("src/test/resources/cache-format-1"));
    assertEquals(1_000, FORMAT.decode(sample).snapshot().version());
  }

  @Test
  void anEditorsLineBreaksDoNoHarm() {
    String text = new String(FORMAT.encode(held(7), 0), StandardCharsets.UTF_8);
    assertEquals(
        7, FORMAT.decode(Texts.utf8(text.replace("\n", "\r\n") + "\r\n")).snapshot().version());
  }

  @Test
  void aDamagedFileIsReportedAndReplaced() throws IOException {
    Files.writeString(path, "not a cache");
    CacheFile cache = open();
    assertNull(cache.load());
    assertTrue(cache.warning().startsWith("damaged:"), cache.warning());
    assertTrue(cache.save(held(7)));
    assertNull(cache.warning());
  }

  @Test
  void aForeignFileIsReportedAndKept() throws IOException {
    byte[] newer = FORMAT.encode(held(7), 0);
    newer["pennon-json-cache ".length()] = '2';
    Map<String, byte[]> files =
        Map.of(
            "other-format",
            Texts.utf8("PNCACHE\n..."),
            "newer-format",
            newer,
            "other-environment",
            new CacheFormat("staging", null).encode(held(7), 0),
            "other-application",
            new CacheFormat("production", "shop").encode(held(7), 0));
    for (Map.Entry<String, byte[]> file : files.entrySet()) {
      Files.write(path, file.getValue());
      CacheFile cache = open();
      assertNull(cache.load());
      assertFalse(cache.save(held(8)));
      assertTrue(cache.warning().startsWith(file.getKey()), cache.warning());
      assertArrayEquals(file.getValue(), Kit.bytes(path));
    }
  }

  @Test
  void aSecondClientTakesOverWithoutGoingBack() {
    CacheFile first = open();
    CacheFile second = open();
    first.load();
    second.load();
    assertTrue(first.save(held(9)));
    assertFalse(second.save(held(10)));
    assertTrue(second.warning().startsWith("in-use:"));
    first.close();
    assertFalse(second.save(held(8)));
    assertEquals(9, storedVersion());
    assertTrue(second.save(held(10)));
    assertEquals(10, storedVersion());
  }
}
