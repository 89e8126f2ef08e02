package pennon.internal.io;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;
import pennon.internal.operators.Texts;

/** Makes the TLS context of a client. */
public final class Tls {
  private static final int CA_BYTES_MAX = 4 << 20;

  private Tls() {}

  /** Trusts only the certificates in a PEM file. */
  public static SSLContext trusting(Path caFile) {
    try {
      byte[] pem = Texts.utf8(TextFiles.decode(TextFiles.read(caFile, CA_BYTES_MAX)));
      KeyStore store = KeyStore.getInstance("PKCS12");
      store.load(null, null);
      for (Certificate certificate :
          CertificateFactory.getInstance("X.509")
              .generateCertificates(new ByteArrayInputStream(pem))) {
        store.setCertificateEntry("ca-" + store.size(), certificate);
      }
      if (store.size() == 0) {
        throw new IOException("it contains no certificate");
      }
      TrustManagerFactory trust =
          TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
      trust.init(store);
      SSLContext context = SSLContext.getInstance("TLS");
      context.init(null, trust.getTrustManagers(), null);
      return context;
    } catch (IOException | GeneralSecurityException e) {
      String why = e instanceof IOException io ? TextFiles.describe(io) : e.getMessage();
      throw new IllegalArgumentException("cannot read the CA file " + caFile + ": " + why, e);
    }
  }

  /** For a client without https URLs. It is never used, and spares loading the TLS classes. */
  static SSLContext unused() {
    return new SSLContext(null, null, "none") {};
  }
}
