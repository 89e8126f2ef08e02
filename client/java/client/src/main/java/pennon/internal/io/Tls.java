package pennon.internal.io;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;
import pennon.internal.operators.Texts;

/** Makes the TLS context of a client. */
public final class Tls {
  private static final int CA_BYTES_MAX = 4 << 20;

  private Tls() {}

  /** Trusts only the certificates in a PEM file. */
  public static SSLContext trusting(Path caFile) {
    try {
      SSLContext context = SSLContext.getInstance("TLS");
      context.init(null, new TrustManager[] {new CaFile(caFile)}, null);
      return context;
    } catch (GeneralSecurityException e) {
      throw new IllegalArgumentException(e.getMessage(), e);
    }
  }

  /** Rereads the file before it rejects a certificate. The JDK adds the check of the host name. */
  private static final class CaFile implements X509TrustManager {
    private final Path path;
    private volatile X509TrustManager lastGood;

    CaFile(Path path) throws CertificateException {
      this.path = path;
      lastGood = read(path);
    }

    @Override
    public void checkServerTrusted(X509Certificate[] chain, String authType)
        throws CertificateException {
      try {
        lastGood.checkServerTrusted(chain, authType);
      } catch (CertificateException rejected) {
        lastGood = read(path);
        lastGood.checkServerTrusted(chain, authType);
      }
    }

    @Override
    public void checkClientTrusted(X509Certificate[] chain, String authType)
        throws CertificateException {
      throw new CertificateException("a client accepts no connections");
    }

    @Override
    public X509Certificate[] getAcceptedIssuers() {
      return lastGood.getAcceptedIssuers();
    }
  }

  private static X509TrustManager read(Path caFile) throws CertificateException {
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
      return (X509TrustManager) trust.getTrustManagers()[0];
    } catch (IOException | GeneralSecurityException e) {
      String why = e instanceof IOException io ? TextFiles.describe(io) : e.getMessage();
      throw new CertificateException("cannot read the CA file " + caFile + ": " + why, e);
    }
  }

  /** For a client without https URLs. It is never used, and spares loading the TLS classes. */
  static SSLContext unused() {
    return new SSLContext(null, null, "none") {};
  }
}
