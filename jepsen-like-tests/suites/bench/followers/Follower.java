import java.io.OutputStream;
import pennon.Client;

/**
 * Follows an environment for scripts/bench. It prints a line once it is ready, and runs until its
 * input closes. It uses only the API of release 0.5.0, so that it builds against that release too.
 */
class Follower {
  public static void main(String[] arguments) throws Exception {
    Client client = Client.fromEnv().connect();
    System.out.println("ready");
    System.in.transferTo(OutputStream.nullOutputStream());
    client.close();
  }
}
