// SPDX-License-Identifier: MIT
// Prints what each host answers on port 7000.
package main

import (
	"fmt"
	"net"
	"os"
)

func main() {
	for _, name := range os.Args[1:] {
		conn, err := net.Dial("tcp", name+":7000")
		if err != nil {
			fmt.Println(err)
			continue
		}
		answer := make([]byte, 99)
		conn.Write([]byte("x"))
		count, _ := conn.Read(answer)
		fmt.Println(string(answer[:count]))
		conn.Close()
	}
}
