# What stands behind the C library's text: its timed system calls come here (setup/process/freezer/freezer.py).
# In: the registers of a system call. A time until which the kernel is to wait is given to it on its own clock: what
# the process's clocks are ahead is taken off. The two numbers (wall, monotonic) lie where the address in `offsets`
# points: it is written over in each process. All registers but rax, rcx and r11 are as they were, as after a call.
.set offsets, 0x1122334455667788
.text
  cmp $202,%eax                 # futex
  jne 3f
  test %r10,%r10                # without a time
  jz 9f
  mov %esi,%ecx
  and $0x7f,%ecx
  cmp $9,%ecx                   # FUTEX_WAIT_BITSET is the one that waits until a time
  jne 9f
  movabs $offsets,%r11
  test $0x100,%esi              # FUTEX_CLOCK_REALTIME
  jnz 1f
  add $8,%r11
1: mov (%r11),%r11
  test %r11,%r11
  jz 9f
  push %rdx
  push %r10
  imul $1000000000,(%r10),%rax
  add 8(%r10),%rax
  sub %r11,%rax
  mov $1000000000,%ecx
  cqto
  idiv %rcx
  push %rdx
  push %rax
  mov %rsp,%r10
  mov 24(%rsp),%rdx
  mov $202,%eax
  syscall
  mov 16(%rsp),%r10
  add $32,%rsp
  ret
3: cmp $286,%eax                # timerfd_settime
  je 5f
  cmp $230,%eax                 # clock_nanosleep
  jne 9f
  test $1,%esi                  # TIMER_ABSTIME
  jz 9f
  movabs $offsets,%r11
  test %edi,%edi                # CLOCK_REALTIME
  jz 1f
  add $8,%r11
1: mov (%r11),%r11
  test %r11,%r11
  jz 9f
  push %rdx
  push %rdx
  imul $1000000000,(%rdx),%rax
  add 8(%rdx),%rax
  sub %r11,%rax
  mov $1000000000,%ecx
  cqto
  idiv %rcx
  push %rdx
  push %rax
  mov %rsp,%rdx
  mov $230,%eax
  syscall
  mov 16(%rsp),%rdx
  add $32,%rsp
  ret
5: test $1,%esi                 # TFD_TIMER_ABSTIME
  jz 9f
  movabs $offsets,%r11
  mov 8(%r11),%r11
  test %r11,%r11
  jz 9f
  push %rdx
  push %rdx
  imul $1000000000,16(%rdx),%rax
  add 24(%rdx),%rax
  jz 6f                         # 0 disarms it
  sub %r11,%rax
6: mov $1000000000,%ecx
  mov (%rsp),%r11
  cqto
  idiv %rcx
  push %rdx
  push %rax
  push 8(%r11)
  push (%r11)
  mov %rsp,%rdx
  mov $286,%eax
  syscall
  mov 32(%rsp),%rdx
  add $48,%rsp
  ret
9: syscall
  ret
# From here on: what a wait that can be cancelled is given, in the one function of glibc 2.41 and newer that makes them
# all. The call itself stays where it is, as a thread is cancelled only there. So the time lies below the stack, which
# no signal handler touches, and only registers change that a function may change.
10:
  cmp $202,%eax
  jne 12f
  test %r10,%r10
  jz 19f
  mov %esi,%ecx
  and $0x7f,%ecx
  cmp $9,%ecx
  jne 19f
  movabs $offsets,%r11
  mov %r10,%rcx
  test $0x100,%esi
  jnz 15f
14:add $8,%r11
15:mov (%r11),%r11
  test %r11,%r11
  jz 19f
  push %rax
  push %rdx
  imul $1000000000,(%rcx),%rax
  add 8(%rcx),%rax
  sub %r11,%rax
  mov $1000000000,%ecx
  cqto
  idiv %rcx
  mov %rax,-32(%rsp)
  mov %rdx,-24(%rsp)
  pop %rdx
  pop %rax
  lea -48(%rsp),%rcx
  cmp $202,%eax
  cmove %rcx,%r10
  cmovne %rcx,%rdx
19:ret
12:cmp $230,%eax
  jne 19b
  test $1,%esi
  jz 19b
  movabs $offsets,%r11
  mov %rdx,%rcx
  test %edi,%edi
  jnz 14b
  jmp 15b
