package pennon;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Path;
import pennon.internal.Log;
import pennon.internal.eval.Snapshot;
import pennon.internal.io.CacheFormat;
import pennon.internal.io.TextFiles;
import pennon.internal.json.InvalidDataException;
import pennon.internal.session.Messages;

/** Reads the saved snapshot of a {@link TestClient}. */
final class SnapshotFiles {
  private static final CacheFormat ANY_ENVIRONMENT = new CacheFormat(null, null);

  private SnapshotFiles() {}

  static Snapshot read(Path file) {
    try {
      return parse(TextFiles.read(file, Messages.BYTES_MAX), "snapshot file " + file);
    } catch (IOException e) {
      throw new UncheckedIOException(
          "cannot read snapshot file " + file + ": " + TextFiles.describe(e), e);
    }
  }

  /** Errors call the bytes by this name. */
  static Snapshot parse(byte[] bytes, String name) {
    Snapshot snapshot;
    try {
      snapshot = ANY_ENVIRONMENT.readSaved(bytes).snapshot();
    } catch (InvalidDataException | IOException e) {
      throw new IllegalArgumentException("invalid " + name + ": " + e.getMessage(), e);
    }
    // No node will replace this snapshot, so these flags would return defaults in silence.
    if (!snapshot.blocked().isEmpty() || snapshot.hasSubstitutes()) {
      Log.warn(
          "some flags of the "
              + name
              + " cannot be evaluated and return their defaults; download it again with the header"
              + " Pennon-Encodings: tables");
    }
    return snapshot;
  }
}
