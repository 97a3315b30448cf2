// SPDX-License-Identifier: MIT
// Prints what each host answers on port 7000. Java's sockets are IPv6 sockets.

import java.net.InetSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;

public class Ask {
    public static void main(String[] names) throws Exception {
        for (String name : names) {
            try (SocketChannel channel = SocketChannel.open(new InetSocketAddress(name, 7000))) {
                ByteBuffer answer = ByteBuffer.allocate(99);
                channel.write(ByteBuffer.wrap(new byte[] {'x'}));
                System.out.println(new String(answer.array(), 0, channel.read(answer)));
            }
        }
    }
}
