package pennon.internal.io;

import java.io.IOException;
import java.nio.channels.Channels;
import java.nio.channels.FileChannel;
import java.nio.channels.OverlappingFileLockException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.BasicFileAttributes;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.EnumSet;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import pennon.internal.Log;
import pennon.internal.json.InvalidDataException;
import pennon.internal.session.Event;
import pennon.internal.session.Held;
import pennon.internal.session.Messages;
import pennon.internal.session.Proof;

/**
 * The disk cache. Only the client that holds the lock writes it, and never over a foreign file or a
 * higher version. A process that is killed leaves the old file or the new one.
 */
public final class CacheFile {
  /**
   * On POSIX, closing any channel of a file drops the process's lock, so it is opened only once.
   */
  private static final Set<Path> LOCKED_HERE = ConcurrentHashMap.newKeySet();

  private final Path path;
  private final CacheFormat format;
  private Path lockPath;
  private FileChannel lock;

  /** The version in the file when it was last read or written under the lock; otherwise -1. */
  private long storedVersion = -1;

  private boolean isForeign;
  private volatile String warning;

  public CacheFile(Path path, CacheFormat format) {
    this.path = path.toAbsolutePath();
    this.format = format;
  }

  /** Null if all is well. */
  public String warning() {
    return warning;
  }

  /** False if the file must be left alone. */
  public boolean isWritable() {
    return !isForeign;
  }

  /** Null if there is no usable file. */
  public Event.Restored load() {
    String lockWarning = tryLock();
    Event.Restored restored = read();
    if (isForeign) {
      close();
    } else if (warning == null) {
      warn(lockWarning);
    }
    return restored;
  }

  /** Returns whether the file now has this snapshot. */
  public boolean save(Held held) {
    if (lock == null) {
      // Another client had the lock, and may have left a newer file.
      String lockWarning = tryLock();
      if (lockWarning != null) {
        warn(lockWarning);
        return false;
      }
      read();
    }
    if (isForeign) {
      close();
      return false;
    }
    if (storedVersion > held.version()) {
      warn("not-written: " + path + " contains the newer version " + storedVersion);
      return false;
    }
    try {
      replace(format.encode(held, System.currentTimeMillis()));
    } catch (IOException e) {
      warn("not-written: " + path + ": " + TextFiles.describe(e));
      return false;
    }
    storedVersion = held.version();
    warn(null);
    return true;
  }

  /** The last write. A snapshot that no node has sent or confirmed is not worth one. */
  public void saveIfNewer(Held held) {
    if (held != null
        && held.proof() != Proof.NONE
        && held.version() > storedVersion
        && !isForeign) {
      save(held);
    }
  }

  public void close() {
    try {
      if (lock != null) {
        lock.close();
      }
    } catch (IOException e) {
      Log.error("cannot release " + lockPath, e);
    }
    if (lockPath != null) {
      LOCKED_HERE.remove(lockPath);
    }
    lock = null;
    lockPath = null;
  }

  private Event.Restored read() {
    isForeign = false;
    storedVersion = -1;
    try {
      if (!Files.readAttributes(path, BasicFileAttributes.class).isRegularFile()) {
        throw new IOException("not a regular file");
      }
      Event.Restored restored = format.decode(TextFiles.read(path, Messages.BYTES_MAX));
      storedVersion = lock == null ? -1 : restored.snapshot().version();
      return restored;
    } catch (NoSuchFileException e) {
      return null;
    } catch (IOException e) {
      isForeign = true;
      warn("unreadable: " + path + ": " + TextFiles.describe(e));
    } catch (CacheFormat.ForeignException e) {
      isForeign = true;
      warn(e.getMessage() + " (" + path + ")");
    } catch (InvalidDataException e) {
      warn("damaged: " + path + ": " + e.getMessage());
    }
    return null;
  }

  /** Returns a warning if the lock was not taken. */
  private String tryLock() {
    String inUse = "in-use: " + path + " is locked by another client";
    try {
      Path wanted = path.getParent().toRealPath().resolve(path.getFileName() + ".lock");
      if (!LOCKED_HERE.add(wanted)) {
        return inUse;
      }
      lockPath = wanted;
      lock = openPrivate(wanted, StandardOpenOption.CREATE);
      if (lock.tryLock() != null) {
        return null;
      }
      close();
      return inUse;
    } catch (OverlappingFileLockException e) {
      close();
      return inUse;
    } catch (IOException e) {
      close();
      return "not-written: " + path + " cannot be locked: " + TextFiles.describe(e);
    }
  }

  private void replace(byte[] bytes) throws IOException {
    if (bytes.length > Messages.BYTES_MAX) {
      throw new IOException("the snapshot exceeds " + Messages.BYTES_MAX + " bytes");
    }
    Path aside = path.resolveSibling(path.getFileName() + ".java.tmp");
    Files.deleteIfExists(aside);
    try (FileChannel file = openPrivate(aside, StandardOpenOption.CREATE_NEW)) {
      Channels.newOutputStream(file).write(bytes);
      file.force(true);
    }
    Files.move(aside, path, StandardCopyOption.ATOMIC_MOVE);
    if (isPosix()) {
      try (FileChannel directory = FileChannel.open(path.getParent())) {
        directory.force(true);
      }
    }
  }

  /** Only the owner may read the file, because rules can name people. */
  private FileChannel openPrivate(Path file, StandardOpenOption creation) throws IOException {
    Set<StandardOpenOption> options = EnumSet.of(creation, StandardOpenOption.WRITE);
    if (!isPosix()) {
      return FileChannel.open(file, options);
    }
    return FileChannel.open(
        file,
        options,
        PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rw-------")));
  }

  private boolean isPosix() {
    return path.getFileSystem().supportedFileAttributeViews().contains("posix");
  }

  private void warn(String next) {
    // It is normal for processes that share a file to leave the writing to one of them.
    if (next != null && !next.equals(warning) && !next.startsWith("in-use:")) {
      Log.warn("the flag cache is not used: " + next);
    }
    warning = next;
  }
}
